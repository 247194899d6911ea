//! Saves the bodies of queried messages where Java does, unless another user could control that directory.

use std::fs::{self, DirBuilder};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use admin::messages::Message;

use crate::Failure;

/// Saves a body, readable only by this user. `index` tells apart messages with the same id.
pub(super) fn save(message: &Message, index: usize, body: &[u8]) -> Result<PathBuf, Failure> {
    let name = file_name(message.id(), message.offset_id(), index);
    save_in(Path::new("/tmp"), &name, body).map_err(|error| Failure::new(format!("cannot save the body: {error}")))
}

/// The unique key is the producer's text.
fn file_name(id: String, offset_id: String, index: usize) -> String {
    let is_plain = id.len() <= 64 && id.bytes().all(|byte| byte.is_ascii_alphanumeric());
    let name = if is_plain { id } else { offset_id };
    if index == 0 { name } else { format!("{name}_{index}") }
}

fn save_in(root: &Path, name: &str, body: &[u8]) -> io::Result<PathBuf> {
    let mut directory = root.join("rocketmq/msgbodys");
    if !is_own_directory(&root.join("rocketmq")) || !is_own_directory(&directory) {
        let private = fs::Permissions::from_mode(0o700);
        directory = tempfile::Builder::new().prefix("rocketmq-msgbodys-").permissions(private).tempdir_in(root)?.keep();
    }
    let path = directory.join(name);
    // An old file or a link is replaced, not written through.
    let mut file = tempfile::NamedTempFile::new_in(&directory)?;
    file.write_all(body)?;
    file.persist(&path)?;
    Ok(path)
}

/// Creates a directory if it is missing, and tells whether only this user can change it.
fn is_own_directory(path: &Path) -> bool {
    let _ = DirBuilder::new().mode(0o755).create(path);
    let is_own = |found: fs::Metadata| {
        found.is_dir() && found.uid() == rustix::process::geteuid().as_raw() && found.mode() & 0o022 == 0
    };
    fs::symlink_metadata(path).is_ok_and(is_own)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn commands_can_save_the_same_message_at_once() {
        let root = tempfile::tempdir().unwrap();
        let save = || {
            (0..200).for_each(|_| assert_eq!(fs::read(save_in(root.path(), "7F", b"body").unwrap()).unwrap(), b"body"))
        };
        std::thread::scope(|scope| (0..4).for_each(|_| drop(scope.spawn(save))));
    }

    #[test]
    fn neither_links_nor_ids_redirect_a_body() {
        assert_eq!(file_name("../../etc/x".to_owned(), "7F".to_owned(), 0), "7F");
        assert_eq!(file_name("AB".to_owned(), "7F".to_owned(), 2), "AB_2");

        let (root, elsewhere) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let path = save_in(root.path(), "A", b"first").unwrap();
        assert_eq!(path, root.path().join("rocketmq/msgbodys/A"));
        fs::remove_file(&path).unwrap();
        symlink(elsewhere.path().join("target"), &path).unwrap();
        assert_eq!(save_in(root.path(), "A", b"second").unwrap(), path);
        assert_eq!(fs::metadata(&path).unwrap().mode() & 0o777, 0o600);

        fs::remove_dir_all(root.path().join("rocketmq")).unwrap();
        symlink(elsewhere.path(), root.path().join("rocketmq")).unwrap();
        assert_eq!(fs::read(save_in(root.path(), "A", b"third").unwrap()).unwrap(), b"third");
        assert_eq!(fs::read_dir(elsewhere.path()).unwrap().count(), 0);
    }
}
