//! Decodes the JSON bodies of clients within a budget: a decoded body can be 20 times the size of its text.

use remoting::body::fastjson::{self, JsonError};
use serde::de::DeserializeOwned;

use super::{Priority, REQUEST_BODIES, Reservation};

/// Bytes of a decoded object, with the spare capacity of its list.
const OBJECT_BYTES: usize = 320;
/// Bytes of an element of a list or set.
const ELEMENT_BYTES: usize = 64;

/// Decodes a body. Keep the reservation as long as the value.
///
/// # Errors
/// The body is malformed, or would take too much memory.
pub fn decode_body<T: DeserializeOwned>(body: &[u8]) -> Result<(T, Reservation), JsonError> {
    let count = |byte| memchr::memchr_iter(byte, body).count();
    let bytes = body.len() + OBJECT_BYTES * (count(b'{') + count(b'[')) + ELEMENT_BYTES * count(b',');
    let memory = REQUEST_BODIES
        .try_reserve(bytes, Priority::of_size(bytes))
        .map_err(|error| JsonError::Shape(error.to_string()))?;
    Ok((fastjson::from_slice(body)?, memory))
}
