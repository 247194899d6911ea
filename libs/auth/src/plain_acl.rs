//! The access lists of version 4: `conf/plain_acl.yml` and the YAML files below `conf/acl/`.
//!
//! Each account becomes a user with policies. With `aclEnable=true` the users then follow the files, see `live.rs`.

mod accounts;
mod allowlist;
mod applied;
mod document;
mod edit;
mod live;
mod merge;
mod permissions;
mod version_4;
mod yaml;

use std::collections::HashSet;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use config::text::{self, LineError};
use serde::{Deserialize, Serialize};
use thiserror::Error;

pub use self::document::{PlainAccount, PlainAclDocument, PlainAclVersion};
pub use self::edit::PlainAclEdit;
pub use self::live::AllowlistScope;
pub(crate) use self::live::LiveAcl;
pub use self::version_4::monitoring_needs;
use crate::codes::UserType;
use crate::policy::{Policies, Policy};
use crate::user::User;

/// The maximum size of a file in bytes.
const MAX_FILE: u64 = 16 << 20;

/// The maximum depth of directories below `conf/acl`. It ends the search when a link leads back.
const MAX_DEPTH: u32 = 8;

/// The content of the access lists of version 4.
#[derive(Debug, Default)]
pub struct PlainAcl {
    /// The users with their policies.
    pub accounts: Vec<(User, Policies)>,
    /// Accounts without a name or password.
    pub unusable: Vec<String>,
    /// The addresses from which requests were taken without a signature.
    pub open_addresses: Vec<OpenAddress>,
}

/// Where the files of a broker are.
#[derive(Clone, Debug)]
pub struct PlainAclFiles {
    main: PathBuf,
    directory: PathBuf,
}

/// The paths and bytes of all files, in their order of precedence.
type FileContents = Vec<(PathBuf, Vec<u8>)>;

/// An account with all permissions that it has in RocketMQ 4.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct FileAccount {
    user: User,
    policies: Policies,
}

impl FileAccount {
    fn new(user: &User, rules: &[Policy]) -> FileAccount {
        let policies =
            if user.user_type == UserType::Super { rules.to_vec() } else { permissions::with_implied(rules) };
        FileAccount { user: user.clone(), policies }
    }
}

/// An address that was in a white list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OpenAddress {
    /// The address or pattern, as in the file.
    pub address: String,
    /// The account to which it applied; `None` for all.
    pub account: Option<String>,
}

/// An access list cannot be read.
#[derive(Debug, Error)]
pub enum PlainAclError {
    /// The file cannot be read, or a line of it cannot be used.
    #[error("{}", text::describe(path, source))]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The error of the system, or one that wraps a [`LineError`].
        source: io::Error,
    },
    /// The file is not an ACL file. [`PlainAclFiles::read`] reports this as [`PlainAclError::Io`], with the cause.
    #[error("{}: no access list of RocketMQ 4: wrong YAML at line {line}", path.display())]
    Yaml {
        /// The file.
        path: PathBuf,
        line: u64,
    },
    /// It is too large.
    #[error("{}: larger than {MAX_FILE} bytes", path.display())]
    TooLarge {
        /// The file.
        path: PathBuf,
    },
}

impl PlainAcl {
    /// Lists the entries of the IP allowlists for a message. Returns `None` if there are none.
    pub fn describe_open_addresses(&self) -> Option<String> {
        let entries = self.open_addresses.iter().map(|OpenAddress { address, account }| match account {
            Some(account) => format!("{address} ({account})"),
            None => address.clone(),
        });
        (!self.open_addresses.is_empty()).then(|| entries.collect::<Vec<_>>().join(", "))
    }
}

impl PlainAclFiles {
    /// Finds the files below `rocketmqHome`. As in Java, `-Drocketmq.acl.plain.file` is relative to that directory even
    /// if it begins with a slash.
    pub fn in_home(home: &Path) -> PlainAclFiles {
        let main = config::environment::java_property("rocketmq.acl.plain.file");
        let main = main.as_deref().unwrap_or("conf/plain_acl.yml").trim_start_matches('/');
        PlainAclFiles { main: home.join(main), directory: home.join("conf/acl") }
    }

    /// Returns the path of the main file, `conf/plain_acl.yml` by default.
    pub fn main(&self) -> &Path {
        &self.main
    }

    /// Reads all access lists. Of accounts with the same name the first counts; the main file is the last one. Also
    /// returns a warning with file and line for everything that was skipped or changed.
    ///
    /// # Errors
    /// A file cannot be read, or a mistake in it could give an account more permissions than intended.
    pub fn read(&self) -> Result<(PlainAcl, Vec<String>), PlainAclError> {
        self.parse(&self.contents()?)
    }

    fn is_used(&self, path: &Path) -> bool {
        has_yaml_extension(path) || path == self.main
    }

    fn contents(&self) -> Result<FileContents, PlainAclError> {
        let mut paths = Vec::new();
        find(&self.directory, MAX_DEPTH, &mut paths)?;
        paths.retain(|path| *path != self.main);
        paths.push(self.main.clone());
        let read = |path: &Path| if self.is_used(path) { content(path) } else { Ok(Vec::new()) };
        paths.into_iter().map(|path| read(&path).map(|bytes| (path, bytes))).collect()
    }

    fn parse(&self, contents: &FileContents) -> Result<(PlainAcl, Vec<String>), PlainAclError> {
        let (mut acl, mut names, mut warnings) = (PlainAcl::default(), HashSet::new(), Vec::new());
        for (path, bytes) in contents {
            if !self.is_used(path) {
                warnings.push(format!("{}: ignored, because its name does not end in .yml or .yaml", path.display()));
                continue;
            }
            let found = accounts::read(bytes, &mut acl, &mut names)
                .map_err(|error| PlainAclError::Io { path: path.clone(), source: error.into() })?;
            warnings
                .extend(found.iter().map(|LineError { line, cause }| format!("{}:{line}: {cause}", path.display())));
        }
        Ok((acl, warnings))
    }
}

/// Reads a file; a missing one is empty.
fn content(path: &Path) -> Result<Vec<u8>, PlainAclError> {
    let io_error = |source| PlainAclError::Io { path: path.to_owned(), source };
    match fs::metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        Ok(file) if !file.is_file() => Err(io_error(io::Error::other("it is not a regular file"))),
        Ok(file) if file.len() > MAX_FILE => Err(PlainAclError::TooLarge { path: path.to_owned() }),
        _ => fs::read(path).map_err(io_error),
    }
}

fn has_yaml_extension(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "yml" || extension == "yaml")
}

/// The YAML files of a directory and of those in it, in the order of their names. Includes near misses such as
/// `a.yml.txt` and `A.YML`.
fn find(directory: &Path, depth: u32, files: &mut Vec<PathBuf>) -> Result<(), PlainAclError> {
    let io_error = |source| PlainAclError::Io { path: directory.to_owned(), source };
    let entries = match fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        entries => entries.map_err(io_error)?,
    };
    let mut paths: Vec<_> = entries.map(|entry| Ok(entry?.path())).collect::<io::Result<_>>().map_err(io_error)?;
    paths.sort();
    for path in paths {
        let name = path.file_name().unwrap_or_default().to_string_lossy().to_ascii_lowercase();
        if has_yaml_extension(&path) || (name.contains(".yml") || name.contains(".yaml")) && path.is_file() {
            files.push(path);
        } else if depth > 0 && path.is_dir() {
            find(&path, depth - 1, files)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codes::UserType;

    /// The file that comes with version 4, and what users add.
    const USUAL: &str = r#"
globalWhiteRemoteAddresses:
  - 10.10.103.*
  - 192.168.0.*
accounts:
  - accessKey: RocketMQ
    secretKey: 12345678
    whiteRemoteAddress:
    admin: false
    defaultTopicPerm: DENY
    defaultGroupPerm: SUB
    topicPerms:
      - topicA=DENY
      - topicB=PUB|SUB
      - topicC=SUB
      - topicD=pub
      - broken
    groupPerms:
      # the group should convert to retry topic
      - groupA=DENY
  - accessKey: rocketmq2
    secretKey: "12345678"
    whiteRemoteAddress: 192.168.1.*
    # if it is admin, it could access all resources
    admin: true
"#;

    fn read_below(conf: &Path) -> Result<(PlainAcl, Vec<String>), PlainAclError> {
        PlainAclFiles { main: conf.join("plain_acl.yml"), directory: conf.join("acl") }.read()
    }

    fn read(files: &[(&str, &str)]) -> Result<PlainAcl, PlainAclError> {
        let conf = tempfile::tempdir().unwrap();
        for (name, text) in files {
            let path = conf.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        read_below(conf.path()).map(|(acl, _)| acl)
    }

    #[test]
    fn accounts_become_users_with_policies() {
        let acl = read(&[("plain_acl.yml", USUAL)]).unwrap();
        let [(user, policies), (admin, none)] = &acl.accounts[..] else { panic!("{acl:?}") };
        assert_eq!(
            (&*user.username, user.password.reveal(), user.user_type),
            ("RocketMQ", "12345678", UserType::Normal)
        );
        assert_eq!((admin.user_type, none.len()), (UserType::Super, 0));
        let lines: Vec<_> = policies
            .iter()
            .flat_map(|policy| policy.entries.iter().map(move |entry| (policy.policy_type, entry)))
            .map(|(of, entry)| format!("{of:?} {} {:?} {:?}", entry.resource, entry.actions, entry.decision))
            .collect();
        assert_eq!(
            lines,
            [
                "Custom Topic:topicA [All] Deny",
                "Custom Topic:topicB [Pub, Sub] Allow",
                "Custom Topic:topicC [Sub] Allow",
                "Custom Topic:topicD [All] Deny",
                "Custom Group:groupA [All] Deny",
                "Default Topic:* [All] Deny",
                "Default Group:* [Sub] Allow",
            ]
        );
        let open: Vec<_> = acl.open_addresses.iter().map(|open| (&*open.address, open.account.as_deref())).collect();
        assert_eq!(open, [("10.10.103.*", None), ("192.168.0.*", None), ("192.168.1.*", Some("rocketmq2"))]);
    }

    #[test]
    fn the_first_of_equal_names_counts() {
        let account = |password: &str| format!("accounts:\n- accessKey: bob\n  secretKey: {password}\n");
        let acl = read(&[
            ("plain_acl.yml", &account("last")),
            ("acl/b.yml", &account("second")),
            ("acl/a/x.yaml", &account("first")),
            ("acl/notes.txt", "{"),
        ]);
        let acl = acl.unwrap();
        assert_eq!((acl.accounts.len(), acl.accounts[0].0.password.reveal()), (1, "first"));
        assert_eq!(read(&[("plain_acl.yml", "")]).unwrap().accounts.len(), 0);
        assert_eq!(read(&[]).unwrap().accounts.len(), 0);
        assert_eq!(read(&[("plain_acl.yml", "accounts:\n- accessKey: bob\n")]).unwrap().unusable, ["bob"]);
    }

    const BILLING: &str = "accounts:
  - accessKey: billing
    secretKey: pw-123456
    admin: false
    defaultTopicPerm: PUB
    topicPerms:
      - Open=PUB|SUB
      - Closed=DENY
";

    type Accounts = Vec<(User, Policies)>;

    /// Returns the accounts and the warnings, or the error.
    fn checked(bytes: impl AsRef<[u8]>) -> Result<(Accounts, String), String> {
        let conf = tempfile::tempdir().unwrap();
        fs::write(conf.path().join("plain_acl.yml"), bytes).unwrap();
        let (acl, warnings) = read_below(conf.path()).map_err(|error| error.to_string())?;
        Ok((acl.accounts, warnings.join("\n")))
    }

    #[test]
    fn ordinary_variations_give_the_clean_accounts() {
        let clean = checked(BILLING).unwrap();
        assert_eq!((clean.0.len(), &*clean.1), (1, ""));
        let texts = [
            format!("\u{feff}{}", BILLING.replace('\n', "\r\n")),
            BILLING.replace('\n', "\r"),
            BILLING.replace(' ', "\u{a0}"),
            BILLING.replace("Closed", "Closed\u{200b}"),
            BILLING.replace("false", "no"),
            BILLING.replace("false", "'false'"),
            BILLING.replace("admin: false", "<<: {admin: false}"),
            format!("---\n{BILLING}dataVersion:\n  - counter: 1\n"),
        ];
        let utf_16 = BILLING.encode_utf16().flat_map(u16::to_be_bytes).collect();
        for bytes in
            texts.map(String::into_bytes).into_iter().chain([utf_16, [b"# \xd6\x80\n", BILLING.as_bytes()].concat()])
        {
            assert_eq!(checked(&bytes).as_ref(), Ok(&clean), "{}", String::from_utf8_lossy(&bytes));
        }
        for (written, password) in
            [("密码\u{a0}1", "密码\u{a0}1"), ("'0918 #2'", "0918 #2"), ("a#b c", "a#b c"), ("-12", "-12")]
        {
            assert_eq!(checked(BILLING.replace("pw-123456", written)).unwrap().0[0].0.password.reveal(), password);
        }
        assert_eq!(checked(BILLING.replace("billing", "007")).unwrap().0[0].0.username, "007");
        assert_eq!(checked(BILLING.replace("PUB|SUB", "PUB | SUB")).unwrap().0, clean.0);
    }

    #[test]
    fn a_mistake_that_could_grant_access_is_an_error() {
        for (old, new, message) in [
            ("topicPerms", "topicperms", ":6: unknown key topicperms, did you mean topicPerms?"),
            ("topicPerms", "topicPermissions", ":6: unknown key topicPermissions"),
            ("    topicPerms", "topicPerms", ":6: topicPerms is at the wrong indentation"),
            ("accounts", "account", ":1: unknown key account, did you mean accounts?"),
            ("Closed=DENY", "Closed:DENY", ":8: topicPerms: rule \"Closed:DENY\""),
            ("Closed=DENY", "Closed: DENY", ":8: topicPerms: expected a rule"),
            ("Closed=DENY", "Closed*=DENY", ":8: topicPerms: rule \"Closed*=DENY\""),
            ("      - Closed", "        Closed", ":7: topicPerms: rule"),
            ("admin: false", "admin:", ":4: admin: expected true or false"),
            ("admin: false", "admin: false\n    admin: false", ":5: admin is set twice"),
            ("    admin", "\tadmin", ":4: invalid YAML: indent with spaces"),
            ("pw-123456", "09123456", ":3: secretKey is not a string in YAML; put the password in quotes"),
            ("pw-123456", "0x123456", ":3: secretKey is not a string"),
            ("pw-123456", "123456.0", ":3: secretKey is not a string"),
            ("pw-123456", "@123456", ":3: invalid YAML at secretKey"),
            ("pw-123456", "!env PW123456", ":3: invalid YAML at secretKey"),
            ("pw-123456", "env:PW123456", ":3: the password looks like a variable or a reference"),
            (": pw-123456", ":pw-123456", "invalid YAML"),
        ] {
            let error = checked(BILLING.replace(old, new)).unwrap_err();
            assert!(error.contains(message) && !error.contains("123456"), "{new}: {error}");
        }
        let gbk = checked(b"accounts:\n- accessKey: a\n  secretKey: \xc3\xdc\xc2\xeb\n").unwrap_err();
        assert!(gbk.contains(":3: the encoding"), "{gbk}");
    }

    #[test]
    fn everything_else_that_is_skipped_or_changed_is_a_warning() {
        for (old, new, message) in [
            ("PUB|SUB", "PUB | SUB", ":7: topicPerms: rule \"Open=PUB | SUB\": read as PUB|SUB"),
            ("PUB|SUB", "pub", ":7: topicPerms: rule \"Open=pub\": the permission is not"),
            ("Perm: PUB", "Perm: ALL", ":5: defaultTopicPerm: the permission is not"),
            ("Closed=", "Open=", ":8: topicPerms: Open has several rules"),
            ("admin: false", "groupPerms: [G]", ":4: groupPerms: rule \"G\" is not NAME=PERMISSION"),
            ("admin: false", "owner: finance", ":4: unknown key owner is ignored"),
            ("admin: false", "admin: true", ":2: account billing has admin: true"),
            ("pw-123456", "#123456", ":2: account \"billing\" has no accessKey or no secretKey"),
            ("pw-123456", "pw-123456\u{a0}", ":3: secretKey ends in an invisible character"),
            ("DENY\n", "DENY\n  - accessKey: billing\n", ":9: account billing is defined earlier"),
        ] {
            let (_, warnings) = checked(BILLING.replace(old, new)).unwrap();
            assert!(warnings.contains(message) && !warnings.contains("123456"), "{new}: {warnings}");
        }
    }

    #[test]
    fn wrong_files_are_named_without_their_secrets() {
        for text in ["accounts: 5", "accounts:\n- secretKey: [geheim]", "accounts:\n  - {", "\tgeheim: : x", "- geheim"]
        {
            let error = read(&[("plain_acl.yml", text)]).unwrap_err().to_string();
            assert!(error.contains("plain_acl.yml") && !error.contains("geheim"), "{error}");
        }
    }
}
