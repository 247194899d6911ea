//! Changes to the members of a JSON object, and to the rows of the tables in it.
//!
//! Values are texts, because fastjson's dialect is no JSON, and so that a large file needs no tree in memory.

use std::borrow::Cow;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// `None` removes an entry.
type Changes = BTreeMap<String, Option<String>>;

/// What has changed in a file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Patch {
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    members: Changes,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    rows: BTreeMap<String, Changes>,
}

impl Patch {
    /// Replaces or removes a member of the file. It must not be one with rows.
    pub fn set(&mut self, member: &str, value: Option<String>) {
        self.members.insert(member.to_owned(), value);
    }

    /// Replaces or removes a row of the member `table`.
    pub fn set_row(&mut self, table: &str, key: &str, value: Option<String>) {
        self.rows.entry(table.to_owned()).or_default().insert(key.to_owned(), value);
    }

    pub(super) fn extend(&mut self, later: Patch) {
        self.members.extend(later.members);
        for (table, rows) in later.rows {
            self.rows.entry(table).or_default().extend(rows);
        }
    }

    /// The changed text of a complete object.
    pub(super) fn apply(&self, text: &str) -> Result<String, String> {
        let mut file = members(text)?;
        change(&mut file, &self.members);
        for (name, rows) in &self.rows {
            let old = file.remove(name.as_str()).filter(|table| table != "null");
            let mut table = members(old.as_deref().unwrap_or("{}"))?;
            change(&mut table, rows);
            file.insert(name.into(), object(&table, "\t").into());
        }
        Ok(object(&file, ""))
    }
}

type Members<'a> = BTreeMap<Cow<'a, str>, Cow<'a, str>>;

fn change<'a>(members: &mut Members<'a>, changes: &'a Changes) {
    for (key, value) in changes {
        match value {
            Some(value) => members.insert(key.into(), value.into()),
            None => members.remove(key.as_str()),
        };
    }
}

fn object(members: &Members<'_>, indent: &str) -> String {
    let mut text = String::from("{");
    for (number, (key, value)) in members.iter().enumerate() {
        let key = serde_json::Value::from(&**key).to_string();
        text.extend([if number == 0 { "\n" } else { ",\n" }, indent, "\t", &key, ":", value]);
    }
    text.extend(["\n", indent, "}"]);
    text
}

/// Splits an object whose brackets and strings are closed, and whose keys are strings.
fn members(text: &str) -> Result<Members<'_>, String> {
    let inner = text.trim().strip_prefix('{').and_then(|rest| rest.strip_suffix('}')).ok_or("expected an object")?;
    let (mut members, mut bytes) = (Members::new(), inner.bytes().chain([b',']).enumerate());
    let (mut depth, mut start, mut colon) = (0_usize, 0, None);
    while let Some((at, byte)) = bytes.next() {
        match byte {
            b'"' => {
                while let Some((_, byte)) = bytes.next().filter(|(_, byte)| *byte != b'"') {
                    _ = (byte == b'\\').then(|| bytes.next());
                }
            }
            b'{' | b'[' => depth += 1,
            b'}' | b']' => depth = depth.saturating_sub(1),
            b':' if depth == 0 => colon = colon.or(Some(at)),
            b',' if depth == 0 => {
                if let Some(colon) = colon.take() {
                    let key: String = serde_json::from_str(&inner[start..colon]).map_err(|error| error.to_string())?;
                    members.insert(key.into(), inner[colon + 1..at].trim().into());
                } else if !inner[start..at].trim().is_empty() {
                    return Err("expected a key and a value".to_owned());
                }
                start = at + 1;
            }
            _ => {}
        }
    }
    Ok(members)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_changed_members_and_rows_differ() {
        let text =
            r#" {"gone": [1, 2], "table": {"a\"{,:": {0:1, 1:2}, "\u00e9": {}, "b": "}"}, "empty": null, "kept": 1,} "#;
        let mut patch = Patch::default();
        patch.set("gone", None);
        patch.set("new", Some("true".into()));
        patch.set_row("table", "é", None);
        patch.set_row("table", "b", Some("1".into()));
        let mut later = Patch::default();
        later.set_row("table", "b", Some("2".into()));
        later.set_row("empty", "c\\", Some("{3:4}".into()));
        patch.extend(later);
        let expected = r#"{"empty":{"c\\":{3:4}},"kept":1,"new":true,"table":{"a\"{,:":{0:1, 1:2},"b":2}}"#;
        let patched = patch.apply(text).unwrap();
        assert_eq!(patched.replace(['\n', '\t'], ""), expected);
        assert_eq!(patch.apply(&patched).unwrap(), patched);
        for wrong in ["[]", r#"{"table": []}"#, "{1: 2}", r#"{"a"}"#] {
            assert!(patch.apply(wrong).is_err(), "{wrong}");
        }
    }
}
