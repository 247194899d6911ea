//! Frames in both layouts, with every header.

#[macro_use]
#[path = "../../../../remoting/tests/support/all_headers.rs"]
mod all_headers;

use remoting::frame::{DEFAULT_MAX_FRAME, PREFIX, Split, split};
use remoting::header::{self, Header};
use remoting::{Request, SerializeType};

use super::{Outcome, Read};

macro_rules! read_each {
    ($($name:ident => $java:literal,)*) => {
        /// Reads the fields as every declared header.
        fn read_headers(request: &Request<'_>) {
            $(drop(<header::$name as Header<'_>>::read(&request.fields));)*
        }
    };
}

all_headers!(read_each);

pub(super) fn start() -> Read {
    Box::new(|input| {
        // The frame is read as it is and with matching lengths, because wrong lengths would hide most damage.
        let whole = match split(input, DEFAULT_MAX_FRAME) {
            Ok(Split::Frame { serialize, header, body, .. }) => decode(serialize, header, body),
            Ok(Split::NeedMore { .. }) => Err("more".to_owned()),
            Err(error) => Err(error.to_string()),
        };
        let (Err(_), Some((prefix, rest))) = (&whole, input.split_first_chunk::<PREFIX>()) else { return whole };
        let length = usize::from(u16::from_be_bytes([prefix[6], prefix[7]])).min(rest.len());
        let serialize = if prefix[4] == 0 { SerializeType::Json } else { SerializeType::RocketMq };
        decode(serialize, &rest[..length], &rest[length..])
    })
}

fn decode(serialize: SerializeType, header: &[u8], body: &[u8]) -> Outcome {
    let request = Request::decode(serialize, header, body).map_err(|error| error.to_string())?;
    read_headers(&request);
    let mut text = Vec::new();
    request.fields.iter().for_each(|field| field.value.write_to(&mut text));
    assert!(text.len() <= header.len(), "a text is never longer than its escaped form");
    Ok(())
}
