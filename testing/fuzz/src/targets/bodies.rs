//! Bodies of requests and answers, and the tables in `config/`, which have the same form.

use remoting::body::fastjson;
use remoting::body::register::{self, RegisterBrokerBody, V5_0_0};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{PURE, Read, Seeds, Target};

/// A target for a JSON body that is read as `T`.
pub(super) const fn json<T>(name: &'static str, requests: &'static [&'static str]) -> Target
where
    T: DeserializeOwned + Serialize + 'static,
{
    Target { name, start: read_json::<T>, seeds: Seeds::Bodies(requests), ..PURE }
}

/// Reads a value, writes it and reads it again, because the broker writes such values to files that the next
/// start reads.
fn read_json<T: DeserializeOwned + Serialize + 'static>() -> Read {
    Box::new(|input| {
        let value: Option<T> = fastjson::from_slice(input).map_err(|error| error.to_string())?;
        let written = fastjson::to_vec(&value).expect("what was read can be written");
        if let Err(error) = fastjson::from_slice::<Option<T>>(&written) {
            panic!("written as {}, and then: {error}", String::from_utf8_lossy(&written));
        }
        Ok(())
    })
}

/// Reads a broker's registration in the plain and in the compressed form. The damage is done before the
/// compression.
pub(super) fn registration() -> Read {
    Box::new(|input| {
        let plain = RegisterBrokerBody::read(input, false, V5_0_0);
        register::peek(input, false, V5_0_0);
        register::peek(input, true, V5_0_0);
        let compressed = RegisterBrokerBody::read(input, true, V5_0_0);
        if let Ok(body) = &plain {
            let packed = body.to_compressed().expect("what was read can be written");
            RegisterBrokerBody::read(&packed, true, V5_0_0).expect("what was written can be read");
        }
        plain.or(compressed).map(drop).map_err(|error| error.to_string())
    })
}
