//! Replaces the part of a page that a benchmark generates.

use std::fs;

use compat_tests::harness::binaries::workspace;

type Error = Box<dyn std::error::Error>;

const END_MARKER: &str = "<!-- End of the replaced part. -->\n";

/// The lines of a page between the marker of a benchmark and the next [`END_MARKER`].
#[derive(Clone, Copy)]
pub(crate) struct GeneratedPart {
    /// The path is relative to the workspace.
    pub(crate) page: &'static str,
    /// The arguments of `cargo xtask bench` that the marker names.
    pub(crate) command: &'static str,
}

impl GeneratedPart {
    /// Returns the page with `text` in this part.
    pub(crate) fn page_with(self, text: &str) -> Result<String, Error> {
        let page = fs::read_to_string(workspace().join(self.page))?;
        let marker = format!("<!-- `cargo xtask bench {}` replaces the following part. -->\n", self.command);
        let parts = page.split_once(&marker).and_then(|(before, rest)| Some((before, rest.split_once(END_MARKER)?.1)));
        let (before, after) = parts.ok_or_else(|| format!("{} lacks {marker:?} or {END_MARKER:?}", self.page))?;
        Ok(format!("{before}{marker}\n{text}\n{END_MARKER}{after}"))
    }

    pub(crate) fn write(self, text: &str) -> Result<(), Error> {
        Ok(fs::write(workspace().join(self.page), self.page_with(text)?)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_generated_part_of_the_manual_is_replaced() {
        let part = GeneratedPart { page: "docs/performance.md", command: "report" };
        let page = fs::read_to_string(workspace().join(part.page)).unwrap();
        let replaced = part.page_with("NEW\n").unwrap();
        let (before, after) = replaced.split_once("NEW\n").unwrap();
        assert!(page.starts_with(before) && before.ends_with("report` replaces the following part. -->\n\n"));
        assert!(page.ends_with(after) && after.trim_start().starts_with(END_MARKER));
        assert!(GeneratedPart { command: "other", ..part }.page_with("").is_err());
    }
}
