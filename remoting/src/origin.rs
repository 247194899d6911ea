//! The client for which a proxy or a broker forwards a request.

use std::borrow::Cow;
use std::net::IpAddr;

use crate::{Command, Request, Text};

const USER: &str = "forwardedUser";
const ADDRESS: &str = "forwardedAddress";
const SIGNED_TEXT: &str = "forwardedText";

/// The original sender of a forwarded request. It is in header fields, which the forwarder's signature covers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Origin<'a> {
    /// `None` if the forwarder has not authorized the client, and acts with its own permissions.
    pub user: Option<Cow<'a, str>>,
    /// The other end of the client's socket.
    pub address: IpAddr,
    /// Shows which password the client has used. Earlier releases send none.
    pub proof: Option<LoginProof<'a>>,
}

/// A text, and its signature with a client's password, as a gRPC call has them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoginProof<'a> {
    /// What is signed.
    pub text: Cow<'a, str>,
    /// The HMAC in hexadecimal.
    pub signature: Cow<'a, str>,
}

impl<'a> Origin<'a> {
    /// This header field must not reach a log, because a gRPC client can log in with its value.
    pub const SIGNATURE_FIELD: &'static str = "forwardedSignature";

    /// A client with this user and address.
    pub fn new(user: Option<&'a str>, address: IpAddr) -> Origin<'a> {
        Origin { user: user.map(Cow::Borrowed), address, proof: None }
    }

    /// Adds the proof of the client's password.
    #[must_use]
    pub fn with_proof(self, text: &'a str, signature: &'a str) -> Origin<'a> {
        Origin { proof: Some(LoginProof { text: text.into(), signature: signature.into() }), ..self }
    }

    /// The client that a request names. Believe it only if a super user has signed the request.
    pub fn of(request: &Request<'a>) -> Option<Origin<'a>> {
        let address = request.fields.get(ADDRESS)?.to_cow().parse().ok()?;
        let field = |name| request.fields.get(name).map(Text::to_cow);
        let proof = field(SIGNED_TEXT).zip(field(Origin::SIGNATURE_FIELD));
        Some(Origin {
            user: field(USER),
            address,
            proof: proof.map(|(text, signature)| LoginProof { text, signature }),
        })
    }

    /// Names this client in a request, in place of any that it names already.
    pub fn write_to(&self, request: &mut Command) {
        request
            .fields
            .retain(|(name, _)| ![USER, ADDRESS, SIGNED_TEXT, Origin::SIGNATURE_FIELD].contains(&name.as_str()));
        request.fields.push((ADDRESS.to_owned(), self.address.to_string()));
        request.fields.extend(self.user.as_deref().map(|user| (USER.to_owned(), user.to_owned())));
        if let Some(LoginProof { text, signature }) = self.proof.as_ref().filter(|_| self.user.is_some()) {
            request.fields.push((SIGNED_TEXT.to_owned(), text.to_string()));
            request.fields.push((Origin::SIGNATURE_FIELD.to_owned(), signature.to_string()));
        }
    }
}
