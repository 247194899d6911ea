//! The user in whose name requests are signed, and the file `tools.yml`.

use std::io;
use std::path::Path;

use auth::{ACCESS_KEY, Password, SIGNATURE, Signed, Signer};
use config::text::{self, LineError};
use remoting::client::Sign;
use serde::Deserialize;
use serde_saphyr::{DuplicateKeyPolicy, TagPolicy};

/// A user's name and password. `Debug` hides the password.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Credentials {
    /// The name of the user.
    pub access_key: String,
    /// The password.
    pub secret_key: Password,
}

impl Credentials {
    /// Creates credentials from a user's name and password.
    pub fn new(access_key: impl Into<String>, secret_key: impl Into<String>) -> Credentials {
        Credentials { access_key: access_key.into(), secret_key: Password::new(secret_key) }
    }

    /// Reads a `tools.yml`. Returns `None` if the file is missing or has no settings.
    pub(crate) fn read(file: &Path) -> io::Result<Option<Credentials>> {
        match std::fs::read(file) {
            Ok(bytes) => Credentials::parse(&bytes).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    pub(crate) fn signer(&self) -> Signer {
        Signer::new(&self.access_key, &self.secret_key)
    }

    /// No error quotes the text, because it has a password.
    fn parse(bytes: &[u8]) -> Result<Option<Credentials>, LineError> {
        #[derive(Deserialize)]
        #[serde(rename_all = "camelCase")]
        struct File {
            access_key: Option<String>,
            secret_key: Option<String>,
        }
        let decoded = text::decode(bytes)?;
        let options = serde_saphyr::options! {
            duplicate_keys: DuplicateKeyPolicy::LastWins,
            tag_policy: TagPolicy::RejectUnsupported,
        };
        let file: Option<File> = serde_saphyr::from_str_with_options(&decoded.text, options).map_err(|error| {
            let line = error.location().map_or(1, |location| location.line() as usize).max(1);
            LineError::new(line, "invalid YAML: expected the lines `accessKey: NAME` and `secretKey: PASSWORD`")
        })?;
        let Some(file) = file else { return Ok(None) };
        let given = |value: Option<String>| value.filter(|value| !value.trim().is_empty());
        match (given(file.access_key), given(file.secret_key)) {
            (Some(access_key), Some(secret_key)) => Ok(Some(Credentials::new(access_key, secret_key))),
            (None, _) => Err(LineError::new(1, "accessKey is missing")),
            (_, None) => Err(LineError::new(1, "secretKey is missing")),
        }
    }
}

/// Returns the hook with which a remoting client signs each request.
pub fn signing_hook(signer: Signer) -> Box<Sign> {
    Box::new(move |command| {
        command.fields.push((ACCESS_KEY.to_owned(), signer.access_key().to_owned()));
        let fields = command.fields.iter().map(|(name, value)| (name, value.as_str()));
        let signature = signer.sign(fields, Signed { version: command.version, body: &command.body });
        command.fields.push((SIGNATURE.to_owned(), signature));
    })
}
