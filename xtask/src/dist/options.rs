//! The command line of the tasks `dist` and `packages`.

use std::path::PathBuf;

use super::ARTIFACTS;

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Options {
    pub(super) binary: Binary,
    /// The names of the artifacts to build; all if empty.
    only: Vec<String>,
    /// The other arguments.
    pub(super) rest: Vec<String>,
}

/// Where the packed `ferromq` comes from.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) enum Binary {
    Compiled,
    #[default]
    ProfileGuided,
    /// An absolute path.
    Given(PathBuf),
}

impl Options {
    pub(super) fn parse(arguments: &[String]) -> Result<Self, String> {
        let (mut options, mut has_binary) = (Self::default(), false);
        let mut arguments = arguments.iter();
        while let Some(argument) = arguments.next() {
            let mut value = || arguments.next().ok_or(format!("{argument} needs a value"));
            match argument.as_str() {
                "--binary" | "--pgo" | "--no-pgo" if std::mem::replace(&mut has_binary, true) => {
                    return Err("give only one of --binary, --pgo and --no-pgo".to_owned());
                }
                "--binary" => {
                    let path = value()?;
                    options.binary =
                        Binary::Given(std::fs::canonicalize(path).map_err(|error| format!("{path}: {error}"))?);
                }
                "--pgo" => options.binary = Binary::ProfileGuided,
                "--no-pgo" => options.binary = Binary::Compiled,
                "--only" => options.only.extend(value()?.split(',').map(str::to_owned)),
                _ => options.rest.push(argument.clone()),
            }
        }
        let names: Vec<&str> = ARTIFACTS.iter().map(|artifact| artifact.name).collect();
        match options.only.iter().find(|name| !names.contains(&name.as_str())) {
            Some(name) => Err(format!("no artifact is called {name}; the artifacts are {}", names.join(", "))),
            None => Ok(options),
        }
    }

    pub(super) fn includes(&self, artifact: &str) -> bool {
        self.only.is_empty() || self.only.iter().any(|name| name == artifact)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<Options, String> {
        Options::parse(&line.split_whitespace().map(str::to_owned).collect::<Vec<_>>())
    }

    #[test]
    fn only_selects_artifacts_and_other_words_are_kept() {
        let options = parse("restart --only tarball --nocapture").unwrap();
        assert!(options.includes("tarball") && !options.includes("deb"));
        assert_eq!(options.rest, ["restart", "--nocapture"]);
        assert!(parse("").unwrap().includes("deb"));
        assert_eq!(["", "--no-pgo"].map(|line| parse(line).unwrap().binary), [Binary::ProfileGuided, Binary::Compiled]);
    }

    #[test]
    fn mistakes_are_named() {
        assert_eq!(parse("--binary").unwrap_err(), "--binary needs a value");
        assert!(parse("--binary /no/such/file").unwrap_err().starts_with("/no/such/file: "));
        assert_eq!(parse("--pgo --binary .").unwrap_err(), "give only one of --binary, --pgo and --no-pgo");
        assert_eq!(parse("--binary . --pgo").unwrap_err(), "give only one of --binary, --pgo and --no-pgo");
        assert!(parse("--only tarball,rpm").unwrap_err().starts_with("no artifact is called rpm"));
    }
}
