//! The passwords of a metadata file: written there, or read from a variable or another file. No error quotes a secret.

use std::fmt;
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use config::text;
use serde::de::value::MapAccessDeserializer;
use serde::de::{Error, MapAccess, Visitor};
use serde::{Deserialize, Deserializer};

/// A larger file is not a password, but a mistake in the path.
const MAX_SECRET_BYTES: u64 = 4096;

/// The value of the setting `password`.
pub(super) enum PasswordValue {
    Text(String),
    /// YAML reads it as a number or a boolean, so only the file has its spelling.
    Unquoted,
    Reference(SecretReference),
}

/// Where a password is. Exactly one field must be set.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct SecretReference {
    env: Option<String>,
    file: Option<PathBuf>,
}

impl SecretReference {
    /// Returns the password without surrounding white space. A relative path begins at `directory`.
    pub(super) fn resolve(&self, directory: &Path) -> Result<String, String> {
        let (source, content) = match (&self.env, &self.file) {
            (Some(name), None) => (format!("the variable {name}"), read_variable(name)),
            (None, Some(path)) => {
                let path = directory.join(path);
                (format!("the file {}", path.display()), read_file(&path))
            }
            _ => return Err("expected either {env: NAME} or {file: PATH}".to_owned()),
        };
        match content.as_deref().map(str::trim) {
            Ok("") => Err(format!("{source} is empty")),
            Ok(secret) if secret.contains(['\n', '\r']) => Err(format!("{source} has more than one line")),
            Ok(secret) if secret.chars().any(|char| char != ' ' && text::is_invisible(char)) => {
                Err(format!("{source} has an invisible character"))
            }
            Ok(secret) => Ok(secret.to_owned()),
            Err(problem) => Err(format!("{source} {problem}")),
        }
    }
}

fn read_variable(name: &str) -> Result<String, String> {
    let value = std::env::var_os(name).ok_or("is not set")?;
    value.into_string().map_err(|_| "is not UTF-8".to_owned())
}

fn read_file(path: &Path) -> Result<String, String> {
    let mut content = Vec::new();
    let read = File::open(path).and_then(|file| file.take(MAX_SECRET_BYTES + 1).read_to_end(&mut content));
    if read.map_err(|error| format!("cannot be read: {error}"))? as u64 > MAX_SECRET_BYTES {
        return Err(format!("has more than {MAX_SECRET_BYTES} bytes"));
    }
    let decoded = text::decode(&content).ok().filter(|decoded| decoded.latin1_lines.is_empty());
    Ok(decoded.ok_or("is not UTF-8")?.text.into_owned())
}

impl<'de> Deserialize<'de> for PasswordValue {
    fn deserialize<D: Deserializer<'de>>(yaml: D) -> Result<PasswordValue, D::Error> {
        yaml.deserialize_any(PasswordVisitor)
    }
}

struct PasswordVisitor;

impl<'de> Visitor<'de> for PasswordVisitor {
    type Value = PasswordValue;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a password")
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<PasswordValue, E> {
        Ok(PasswordValue::Text(text.to_owned()))
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<PasswordValue, A::Error> {
        SecretReference::deserialize(MapAccessDeserializer::new(map)).map(PasswordValue::Reference)
    }

    fn visit_bool<E: Error>(self, _: bool) -> Result<PasswordValue, E> {
        Ok(PasswordValue::Unquoted)
    }

    fn visit_i64<E: Error>(self, _: i64) -> Result<PasswordValue, E> {
        Ok(PasswordValue::Unquoted)
    }

    fn visit_u64<E: Error>(self, _: u64) -> Result<PasswordValue, E> {
        Ok(PasswordValue::Unquoted)
    }

    fn visit_i128<E: Error>(self, _: i128) -> Result<PasswordValue, E> {
        Ok(PasswordValue::Unquoted)
    }

    fn visit_u128<E: Error>(self, _: u128) -> Result<PasswordValue, E> {
        Ok(PasswordValue::Unquoted)
    }

    fn visit_f64<E: Error>(self, _: f64) -> Result<PasswordValue, E> {
        Ok(PasswordValue::Unquoted)
    }
}
