//! The archive: its size, formats, settings and licences.

use std::process::Command;

use compat_tests::harness::Scratch;
use serde_json::{Value, json};

use super::unpacked::UnpackedImage;
use super::{container, with_image};
use crate::host::{artifact, isolated, output};

const MAX_ARCHIVE_BYTES: u64 = 36_000_000;

#[test]
#[ignore = "cargo xtask packages"]
fn the_archive_is_small() {
    let bytes = artifact("-image-").metadata().unwrap().len();
    assert!(bytes < MAX_ARCHIVE_BYTES, "{bytes} bytes; is the program a debug build?");
}

#[test]
#[ignore = "cargo xtask packages"]
fn the_archive_has_both_formats() {
    isolated(|| {
        let (image, scratch) = (UnpackedImage::built(), Scratch::new());
        for format in ["oci-archive", "docker-archive"] {
            // A copy verifies the digests.
            let (source, copy) = (artifact("-image-"), format!("dir:{}", scratch.join(format).display()));
            output(Command::new("skopeo").args(["copy", &format!("{format}:{}", source.display()), &copy]));
            let inspected = output(Command::new("skopeo").args(["inspect", "--config", &copy]));
            assert_eq!(serde_json::from_str::<Value>(&inspected).unwrap()["config"], image.config);
        }
        let ports = json!({"9876/tcp": {}, "10909/tcp": {}, "10911/tcp": {}, "10912/tcp": {}});
        assert_eq!(image.config["ExposedPorts"], ports);
        assert_eq!(image.config["Labels"]["org.opencontainers.image.version"], env!("CARGO_PKG_VERSION"));
    });
}

#[test]
#[ignore = "cargo xtask packages"]
fn the_image_has_certificates_and_the_licences_of_its_parts() {
    with_image(|image, _| {
        let packages = [
            "bash",
            "busybox",
            "ca-certificates",
            "coreutils",
            "libc6",
            "netcat-openbsd",
            "procps",
            "tini",
            "tzdata",
            "util-linux",
        ];
        let files =
            packages.map(|package| format!("/usr/share/doc/{package}/copyright /var/lib/dpkg/status.d/{package}"));
        let others = "../LICENSE /usr/share/doc/ferromq/ /usr/share/common-licenses/GPL-2";
        let (code, listed) = container(image, &format!("ls -L {others} {}", files.join(" "))).run();
        assert_eq!(code, 0, "{listed}");
        let (_, count) = container(image, "grep -c -x .-*END.CERTIFICATE-* /etc/ssl/certs/ca-certificates.crt").run();
        assert!(count.trim().parse::<u32>().unwrap() > 50);
    });
}
