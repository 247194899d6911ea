//! Runs `cargo xtask publish` against a real registry on loopback, and against a stand-in for GitHub's `gh`.

use std::env::consts::ARCH;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::Command;

use compat_tests::harness::Scratch;
use compat_tests::harness::namespaces::isolated;
use serde_json::{Value, json};
use test_support::LoggedProcess;

use crate::host::{artifact, artifacts, output};
use crate::json::{items, text};

const VERSION: &str = env!("CARGO_PKG_VERSION");
const REGISTRY: &str = "127.0.0.1:5000";
const USER: &str = "publisher";
const PASSWORD: &str = "registry-password";
/// This is the bcrypt hash of [`PASSWORD`].
const PASSWORD_HASH: &str = "$2b$04$IB6.G89tifn1wg2jlY0Yp.VA09xv3a0/VmligkI71K7SK1mxzFyo.";

#[test]
#[ignore = "cargo xtask packages"]
fn the_registry_gets_one_image_for_both_architectures_and_its_chart() {
    with_artifacts(|scratch| {
        let _registry = start_registry(scratch, &json!({"addr": REGISTRY}));
        let push = |scheme: &str, password: &str| {
            let mut command = publish(scratch, &format!("registry {scheme}{REGISTRY}/team built other"));
            command.env("REGISTRY_USER", USER).env("REGISTRY_PASSWORD", password);
            command
        };
        assert_fails(push("", PASSWORD), "HTTP response to HTTPS client");
        assert_fails(push("http://", "wrong"), "invalid username/password");
        assert!(!output(&mut push("http://", PASSWORD)).contains(PASSWORD));
        assert!(!scratch.join("publish/credentials.json").exists());

        let (image, login) = (format!("{REGISTRY}/team/ferromq:{VERSION}"), format!("{USER}:{PASSWORD}"));
        let inspect = |arguments: String| {
            serde_json::from_str::<Value>(&shell(scratch, &format!("skopeo inspect --raw {arguments}"))).unwrap()
        };
        let index = inspect(format!("--tls-verify=false --creds {login} docker://{image}"));
        let mut architectures =
            Vec::from_iter(items(&index["manifests"]).map(|it| text(&it["platform"]["architecture"])));
        architectures.sort_unstable();
        assert_eq!(architectures, ["amd64", "arm64"]);
        shell(scratch, &format!("skopeo copy --src-tls-verify=false --src-creds {login} docker://{image} dir:pulled"));
        assert_eq!(inspect("dir:pulled".to_owned()), inspect(format!("oci-archive:{}", artifact("-image-").display())));

        let chart = format!("oci://{REGISTRY}/team/ferromq-chart --version {VERSION}");
        shell(scratch, &format!("helm pull {chart} --plain-http --username {USER} --password {PASSWORD}"));
        assert!(shell(scratch, "helm template mq ferromq-*.tgz").contains(&image));
    });
}

/// buildah and Helm each give Docker Hub other names, in requests and in their credentials. In the test's private
/// `/etc/hosts`, these names lead to the test's registry.
#[test]
#[ignore = "cargo xtask packages"]
fn a_registry_with_the_names_of_docker_hub_gets_paths_of_two_segments() {
    with_artifacts(|scratch| {
        let script = "echo 127.0.0.1 docker.io index.docker.io registry-1.docker.io >>/etc/hosts
            openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=registry -keyout key.pem -out cert.pem \
                -addext 'subjectAltName=DNS:docker.io,DNS:*.docker.io'";
        shell(scratch, script);
        let tls = json!({"certificate": scratch.join("cert.pem"), "key": scratch.join("key.pem")});
        let _registry = start_registry(scratch, &json!({"addr": "127.0.0.1:443", "tls": tls}));
        let mut push = publish(scratch, "registry docker.io/team built other");
        push.env("REGISTRY_USER", USER)
            .env("REGISTRY_PASSWORD", PASSWORD)
            .env("SSL_CERT_FILE", scratch.join("cert.pem"));
        output(&mut push);
        let manifests = shell(scratch, "cd registry/docker/registry/v2/repositories; find * -name _manifests | sort");
        assert_eq!(manifests, "team/ferromq-chart/_manifests\nteam/ferromq/_manifests\n");
    });
}

#[test]
#[ignore = "cargo xtask packages"]
fn github_gets_only_a_complete_and_intact_release() {
    with_artifacts(|scratch| {
        let copy_files =
            "#!/bin/sh\nmkdir ~/uploaded\nfor word; do [ ! -f \"$word\" ] || cp \"$word\" ~/uploaded; done";
        fs::write(scratch.join("gh"), copy_files).unwrap();
        fs::set_permissions(scratch.join("gh"), Permissions::from_mode(0o755)).unwrap();
        let upload = || publish(scratch, "github team/ferromq built other");
        output(&mut upload());
        let verified = shell(scratch, "cd uploaded; sha256sum --check SHA256SUMS; rm -r ../uploaded");
        assert_eq!(verified.lines().count(), 9, "expected the chart and four files per architecture:\n{verified}");

        assert_fails(publish(scratch, &format!("check v0.0.1 {REGISTRY}")), &format!("needs the tag v{VERSION}"));
        assert_fails(publish(scratch, "github team/ferromq built built"), "another directory");
        shell(scratch, "sed -i /sources/d other/SHA256SUMS");
        assert_fails(upload(), "cargo xtask sources");
        shell(scratch, "truncate --size=1 built/*.deb");
        assert_fails(upload(), "did NOT match");
        assert!(!scratch.join("uploaded").exists());
    });
}

/// Runs a test without a route outside. The directory `built` has this machine's artifacts, and `other` has empty ones
/// for the other architecture. The archives of sources are empty, because a test downloads nothing.
fn with_artifacts(body: impl FnOnce(&Scratch)) {
    let (other, debian_name) = if ARCH == "x86_64" { ("aarch64", "arm64") } else { ("x86_64", "amd64") };
    let script = format!(
        "cp -r '{artifacts}' built; mkdir other; cp built/*.tgz other
touch built/ferromq-{VERSION}-debian-sources-{ARCH}.tar other/ferromq-{VERSION}-debian-sources-{other}.tar
touch other/ferromq-{VERSION}-linux-{other}.tar.gz other/ferromq_{deb_version}_{debian_name}.deb
buildah='buildah --storage-driver=vfs --root=storage --runroot=run'
$buildah from --name empty scratch
$buildah config --arch {debian_name} empty
$buildah commit empty oci-archive:other/ferromq-{VERSION}-image-{other}.tar
for directory in built other; do (cd $directory; sha256sum ferromq* > SHA256SUMS); done",
        artifacts = artifacts().display(),
        deb_version = VERSION.replace('-', "~"),
    );
    let test = || {
        let scratch = Scratch::new();
        shell(&scratch, &script);
        body(&scratch);
    };
    isolated(|| (), test);
}

fn start_registry(scratch: &Scratch, http: &Value) -> LoggedProcess {
    let config = json!({
        "version": "0.1",
        "http": http,
        "storage": {"filesystem": {"rootdirectory": scratch.join("registry")}},
        "auth": {"htpasswd": {"realm": "test", "path": scratch.join("users")}},
    });
    fs::write(scratch.join("registry.yml"), config.to_string()).unwrap();
    fs::write(scratch.join("users"), format!("{USER}:{PASSWORD_HASH}\n")).unwrap();
    let tools = PathBuf::from(std::env::var_os("FERROMQ_ENGINE_TOOLS").expect("`cargo xtask packages` sets it"));
    let mut command = Command::new(tools.join("usr/bin/docker-registry"));
    command.arg("serve").arg(scratch.join("registry.yml"));
    let mut registry = LoggedProcess::start("registry", command, &scratch.join("registry.log"));
    registry.wait_for_output("listening on");
    registry
}

/// Returns a command for the task, which finds programs in `scratch` first.
fn publish(scratch: &Scratch, arguments: &str) -> Command {
    let mut command = Command::new(test_support::target().join("debug/xtask"));
    command.arg("publish").args(arguments.split(' ')).current_dir(scratch.path());
    command.env("PATH", format!("{}:{}", scratch.path().display(), std::env::var("PATH").unwrap()));
    command.env("CARGO_TARGET_DIR", scratch.path()).env("HOME", scratch.path());
    command
}

#[track_caller]
fn shell(scratch: &Scratch, script: &str) -> String {
    output(Command::new("sh").args(["-ec", script]).current_dir(scratch.path()).env("HOME", scratch.path()))
}

#[track_caller]
fn assert_fails(mut command: Command, reason: &str) {
    let ended = command.output().unwrap();
    assert!(!ended.status.success() && String::from_utf8_lossy(&ended.stderr).contains(reason), "{reason}: {ended:?}");
}
