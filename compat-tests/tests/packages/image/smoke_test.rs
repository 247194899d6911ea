//! The script with which the release workflow starts the image before it publishes anything.

use std::path::Path;

use compat_tests::harness::binaries::workspace;
use compat_tests::harness::mqadmin::Finished;

use super::{with_image, write};
use crate::engine::{client_command, docker};
use crate::host::{artifact, output};

/// Runs the script, which must leave no container and no network.
fn smoke_test(archive: &Path) -> Finished {
    let script = workspace().join("packaging/container/smoke-test.sh");
    let finished = Finished::from(client_command(script.to_str().unwrap()).arg(archive).output().unwrap());
    let remains = [docker(&["ps", "--all", "--quiet"]), docker(&["network", "ls", "--quiet", "--filter=type=custom"])];
    assert_eq!(remains, ["", ""], "{finished:?}");
    finished
}

#[test]
#[ignore = "cargo xtask packages"]
fn the_built_image_passes_and_a_broken_one_fails() {
    with_image(|image, scratch| {
        let finished = smoke_test(&artifact("-image-"));
        assert!(finished.code == Some(0) && finished.stdout.contains("has passed a message"), "{finished:?}");
        assert_eq!(smoke_test(&scratch.join("missing.tar")).code, Some(2));

        for (command, reason) in [
            (r#"["--no-such-flag"]"#, "stopped during its startup"),
            (r#"["--set", "brokerPermission=4"]"#, "the send has failed"),
        ] {
            let dockerfile = write(scratch, "broken/Dockerfile", &format!("FROM {}\nCMD {command}", image.name));
            output(client_command("docker").args(["build", "--tag=broken"]).arg(dockerfile.parent().unwrap()));
            let archive = scratch.join("broken.tar");
            output(client_command("docker").args(["save", "broken", "--output"]).arg(&archive));
            let finished = smoke_test(&archive);
            assert!(finished.code == Some(1) && finished.stderr.contains(reason), "{finished:?}");
        }
    });
}
