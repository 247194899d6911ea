//! Signatures of requests: base64 of HmacSHA1 with the sender's password.
//!
//! The signature covers the values of all header fields but `Signature`, in the order of the fields' names, and then
//! the body. It does not cover the request code, the fields' names, or a time. So anyone who sees a signed request can
//! send it again, also with another code that takes the same values. Only an encrypted connection prevents that.

use std::cell::Cell;
use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hmac::{Hmac, KeyInit, Mac};
use sha1::Sha1;
use smallvec::SmallVec;

use crate::user::Password;

/// The field with the name of the sender.
pub const ACCESS_KEY: &str = "AccessKey";

/// The field with the signature.
pub const SIGNATURE: &str = "Signature";

/// A field that versions up to 4.9.3 do not sign.
const UNIQUE_KEY_QUERY: &str = "_UNIQUE_KEY_QUERY";

/// Version 4.9.3 as the number in the header of requests.
const V4_9_3: i32 = 399;

/// Requests with up to this many fields need no allocation.
const USUAL_FIELDS: usize = 24;

/// The maximum size of the buffer that a thread keeps for the next request, in bytes.
const KEPT_BYTES: usize = 64 * 1024;

/// The value of a header field.
pub trait FieldValue {
    /// Appends the text to `out`, without the escapes that it may have on the wire.
    fn append_to(&self, out: &mut Vec<u8>);
}

impl FieldValue for &str {
    fn append_to(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(self.as_bytes());
    }
}

/// What is signed besides the header fields.
#[derive(Clone, Copy, Debug)]
pub struct Signed<'a> {
    /// The version of the sender, as in the header.
    pub version: i32,
    pub body: &'a [u8],
}

/// A password, prepared for signatures.
#[derive(Clone)]
pub struct Key {
    /// The state after the password.
    start: Hmac<Sha1>,
    is_usable: bool,
}

impl Key {
    /// Prepares a password.
    pub fn new(password: &Password) -> Key {
        let start = Hmac::new_from_slice(password.reveal().as_bytes()).expect("HMAC takes keys of any length");
        Key { start, is_usable: !password.reveal().is_empty() }
    }

    /// Whether `signature` is that of the request, compared in constant time. An empty password verifies nothing.
    pub(crate) fn verifies<K, V>(
        &self,
        signature: &str,
        fields: impl Iterator<Item = (K, V)>,
        signed: Signed<'_>,
    ) -> bool
    where
        K: AsRef<str>,
        V: FieldValue,
    {
        let mut given = [0; 24];
        let given = match STANDARD.decode_slice(signature, &mut given) {
            Ok(length) => &given[..length],
            Err(_) => return false,
        };
        self.is_usable && self.mac(fields, signed).verify_slice(given).is_ok()
    }

    /// Whether `signature` is the HMAC of `content` in hexadecimal digits of either case, as gRPC clients send it.
    pub(crate) fn verifies_text(&self, signature: &str, content: &str) -> bool {
        let digit = |digit: u8| char::from(digit).to_digit(16);
        let byte = |pair: &[u8]| u8::try_from(digit(pair[0])? << 4 | digit(*pair.get(1)?)?).ok();
        let given: Option<SmallVec<u8, 20>> = signature.as_bytes().chunks(2).map(byte).collect();
        self.is_usable
            && given.is_some_and(|given| self.start.clone().chain_update(content).verify_slice(&given).is_ok())
    }

    /// Returns the signature that [`Key::verifies_text`] accepts.
    pub(crate) fn sign_text(&self, content: &str) -> String {
        data_encoding::HEXUPPER.encode(&self.start.clone().chain_update(content).finalize().into_bytes())
    }

    /// Signs a request.
    pub fn sign<K, V>(&self, fields: impl Iterator<Item = (K, V)>, signed: Signed<'_>) -> String
    where
        K: AsRef<str>,
        V: FieldValue,
    {
        STANDARD.encode(self.mac(fields, signed).finalize().into_bytes())
    }

    fn mac<K, V>(&self, fields: impl Iterator<Item = (K, V)>, signed: Signed<'_>) -> Hmac<Sha1>
    where
        K: AsRef<str>,
        V: FieldValue,
    {
        thread_local! {
            static VALUES: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
        }
        let is_signed = |name: &str| name != SIGNATURE && (name != UNIQUE_KEY_QUERY || signed.version > V4_9_3);
        let mut fields: SmallVec<(K, V), USUAL_FIELDS> = fields.filter(|(name, _)| is_signed(name.as_ref())).collect();
        fields.sort_unstable_by(|(one, _), (other, _)| one.as_ref().cmp(other.as_ref()));

        let mut values = VALUES.take();
        values.clear();
        for (_, value) in &fields {
            value.append_to(&mut values);
        }
        let mut mac = self.start.clone();
        mac.update(&values);
        mac.update(signed.body);
        if values.capacity() <= KEPT_BYTES {
            VALUES.set(values);
        }
        mac
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Key")
    }
}

/// Signs the requests that the broker itself sends.
#[derive(Clone, Debug)]
pub struct Signer {
    access_key: String,
    key: Key,
}

impl Signer {
    /// A sender with a name and a password.
    pub fn new(access_key: impl Into<String>, password: &Password) -> Signer {
        Signer { access_key: access_key.into(), key: Key::new(password) }
    }

    /// The value of the field [`ACCESS_KEY`], which must be among the signed fields.
    pub fn access_key(&self) -> &str {
        &self.access_key
    }

    /// The value of the field [`SIGNATURE`] for a request with these fields.
    pub fn sign<K, V>(&self, fields: impl Iterator<Item = (K, V)>, signed: Signed<'_>) -> String
    where
        K: AsRef<str>,
        V: FieldValue,
    {
        self.key.sign(fields, signed)
    }

    /// Whether it signs with this password.
    pub(crate) fn has_password(&self, password: &Password) -> bool {
        let sign = |key: &Key| key.sign([(ACCESS_KEY, "")].into_iter(), Signed { version: 0, body: b"" });
        sign(&self.key) == sign(&Key::new(password))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(password: &str) -> Key {
        Key::new(&Password::new(password))
    }

    fn signed(body: &[u8]) -> Signed<'_> {
        Signed { version: 513, body }
    }

    /// The passwords of the users in the recorded sessions.
    fn password(user: &str) -> &'static str {
        if user == "alice" { "alicesecret" } else { "12345678" }
    }

    #[test]
    fn recorded_requests_agree() {
        let recorded = include_str!("../tests/data/signed-requests.jsonl");
        let mut count = 0;
        for line in recorded.lines() {
            let request: serde_json::Value = serde_json::from_str(line).unwrap();
            let fields = request["ext_fields"].as_object().unwrap();
            let fields = || fields.iter().map(|(name, value)| (name, value.as_str().unwrap()));
            let value = |name| fields().find(|(field, _)| *field == name).unwrap().1;
            let body = STANDARD.decode(request["body_b64"].as_str().unwrap_or_default()).unwrap();
            let (signed, key) = (signed(&body), key(password(value(ACCESS_KEY))));
            assert!(key.verifies(value(SIGNATURE), fields(), signed), "{line}");
            assert_eq!(key.sign(fields(), signed), value(SIGNATURE));
            count += 1;
        }
        assert_eq!(count, 13);
    }

    #[test]
    fn any_difference_is_noticed() {
        let fields = [("b", "2"), ("AccessKey", "x"), ("a", "1")];
        let signature = key("secret").sign(fields.into_iter(), signed(b"body"));
        assert!(key("secret").verifies(&signature, fields.into_iter().rev(), signed(b"body")));
        assert!(!key("Secret").verifies(&signature, fields.into_iter(), signed(b"body")));
        assert!(!key("secret").verifies(&signature, fields.into_iter(), signed(b"bodY")));
        assert!(!key("secret").verifies(&signature, fields.into_iter().skip(1), signed(b"body")));
        for wrong in ["", "=", &signature[1..], &format!("{signature}="), &signature.repeat(1000)] {
            assert!(!key("secret").verifies(wrong, fields.into_iter(), signed(b"body")), "{wrong}");
        }
    }

    /// Test case 2 of RFC 2202.
    #[test]
    fn texts_are_signed_in_hexadecimal() {
        let (content, signature) = ("what do ya want for nothing?", "effcdf6ae5eb2fa2d27416d5f184df9c259a7c79");
        assert!(key("Jefe").verifies_text(signature, content));
        assert!(key("Jefe").verifies_text(&signature.to_uppercase(), content));
        assert!(!key("jefe").verifies_text(signature, content) && !key("Jefe").verifies_text(signature, ""));
        for wrong in ["", "é", &signature[..38], &signature[..39], &format!("{signature}00")] {
            assert!(!key("Jefe").verifies_text(wrong, content), "{wrong}");
        }
        assert!(!key("").verifies_text("fbdb1d1b18aa6c08324b7d64b71fb76370690e1d", ""));
    }

    #[test]
    fn an_empty_password_verifies_nothing() {
        let signature = key("").sign([("a", "1")].into_iter(), signed(b""));
        assert!(!key("").verifies(&signature, [("a", "1")].into_iter(), signed(b"")));
    }

    #[test]
    fn old_clients_leave_out_a_field() {
        let (with, without) = ([("a", "1"), (UNIQUE_KEY_QUERY, "true")], [("a", "1")]);
        let old = Signed { version: V4_9_3, body: b"" };
        let signature = key("k").sign(without.into_iter(), old);
        assert!(key("k").verifies(&signature, with.into_iter(), old));
        assert!(!key("k").verifies(&signature, with.into_iter(), signed(b"")));
    }
}
