//! Builds the Dockerfile without a registry.

use std::path::{Path, PathBuf};
use std::process::Command;

use compat_tests::harness::{Scratch, binaries};

use super::unpacked::UnpackedImage;
use super::write;
use crate::container::Image;
use crate::host::{artifact, isolated, output};

/// Stands in for Rust's image. The tools are this machine's, and `cargo` only unpacks the tarball that is built already.
const STAND_IN: &str = r#"set -e
for name in bin lib lib64 sbin; do ln -s usr/$name $name; done
mkdir -p etc stubs
cp -L /etc/os-release /etc/passwd /etc/group etc/
cat >stubs/apt-get <<'END'
#!/bin/sh
for word; do case $word in update | install | -*) ;; *) dpkg-query --status "$word" >/dev/null || exit ;; esac; done
END
cat >stubs/cargo <<'END'
#!/bin/sh
[ "$*" = 'xtask dist --no-pgo --only tarball' ] && mkdir -p target/staging && tar -C target/staging -xf /tarball
END
chmod +x stubs/*"#;

#[test]
#[ignore = "cargo xtask packages"]
fn the_dockerfile_gives_the_image_of_dist() {
    isolated(|| {
        let (image, scratch) = (UnpackedImage::built(), &Scratch::new());
        let file = "FROM scratch\nCOPY root/ /\nENV PATH=/stubs:/usr/bin:/usr/sbin\n";
        write(scratch, "stand-in/Dockerfile", file);
        std::fs::create_dir(scratch.join("stand-in/root")).unwrap();
        output(Command::new("sh").args(["-c", STAND_IN]).current_dir(scratch.join("stand-in/root")));
        output(buildah(scratch).args(["build", "--tag=stand-in", "stand-in"]));

        let mut flags = vec!["--from=localhost/stand-in".to_owned()];
        flags.extend(["/usr", "/var/lib/dpkg", "/etc/alternatives"].map(|path| format!("--volume={path}:{path}:ro")));
        flags.push(format!("--volume={}:/tarball:ro", artifact("-linux-").display()));
        let built = UnpackedImage::from_archive(&build(scratch, &flags, "oci-archive"));
        assert_eq!(built.config, image.config);
        assert_eq!(listing(&built.root()), listing(&image.root()));
    });
}

/// Builds the target `operator` on the image of dist.
pub(super) fn operator_image(scratch: &Scratch) -> Image {
    let id =
        output(buildah(scratch).args(["pull", "--quiet", &format!("oci-archive:{}", artifact("-image-").display())]));
    let flags = ["--target=operator".to_owned(), format!("--build-context=image=docker-image://{}", id.trim())];
    Image::load(&build(scratch, &flags, "docker-archive"))
}

/// Returns an archive of the image in this format.
fn build(scratch: &Scratch, flags: &[String], format: &str) -> PathBuf {
    let repository = binaries::workspace();
    let mut build = buildah(scratch);
    build.args(["build", "--pull-never", "--identity-label=false", "--tag=built"]).args(flags);
    output(build.arg("--file").arg(repository.join("packaging/container/Dockerfile")).arg(repository));
    output(buildah(scratch).args(["push", "--disable-compression", "built", &format!("{format}:built.tar")]));
    scratch.join("built.tar")
}

fn buildah(scratch: &Scratch) -> Command {
    let mut buildah = Command::new("buildah");
    buildah.args(["--storage-driver=vfs", "--root=storage", "--runroot=run"]).current_dir(scratch.path());
    buildah.env("BUILDAH_ISOLATION", "chroot");
    buildah
}

/// Returns the owner, mode, link target and checksum of each file.
fn listing(root: &Path) -> String {
    let list = r"find . -mindepth 1 -printf '%p %U:%G %M %l\n' -type f -exec cksum {} + | sort";
    output(Command::new("sh").args(["-c", list]).current_dir(root))
}
