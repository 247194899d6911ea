//! Builds the container image from `packaging/container/`, without a container engine or a registry.
//!
//! `rootfs.sh` defines the files and the Dockerfile the settings, as in `docker build`. The archive is an OCI image
//! layout with Docker's `manifest.json` added, so both kinds of tools load it.

use std::env::consts::ARCH;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::{Dist, VERSION, files};
use crate::cargo::{output, root, run};
use crate::packages::{Tools, not_on_path};

pub(super) const TOOLS: Tools = Tools {
    need: "The image needs buildah, and Debian's busybox, netcat, procps, tini, time zones and CA certificates",
    advice: "On other systems, build packaging/container/Dockerfile, and leave out the image with --only.",
    missing,
    apt: &[&["buildah", "busybox", "ca-certificates", "netcat-openbsd", "procps", "tini", "tzdata"]],
    dnf: &[],
    apk: &[],
    brew: &[],
};

fn missing() -> Vec<&'static str> {
    let data = ["/usr/share/zoneinfo/Etc/UTC", "/usr/share/ca-certificates/mozilla"];
    let mut missing = not_on_path(&["buildah", "busybox", "dpkg-query", "nc.openbsd", "pgrep", "tini"]);
    missing.extend(data.into_iter().filter(|path| !Path::new(path).exists()));
    missing
}

pub(super) fn file_name(architecture: &str) -> String {
    format!("ferromq-{VERSION}-image-{architecture}.tar")
}

/// Returns the directory in which the staged image has dpkg's record of each of its packages.
pub(super) fn package_records(dist: &Dist) -> PathBuf {
    dist.staging.join("image/build/rootfs/system/var/lib/dpkg/status.d")
}

/// Returns a command of buildah that keeps its images in `work`.
pub(super) fn buildah(work: &Path) -> Command {
    let mut buildah = Command::new("buildah");
    buildah.args(["--storage-driver=vfs", "--root=storage", "--runroot=run"]).current_dir(work);
    buildah
}

pub(super) fn build(dist: &Dist) -> Result<(), String> {
    TOOLS.provide()?;
    let (source, work) = (root().join("packaging/container"), dist.staging.join("image"));
    let (stage, layout) = (work.join("build"), work.join("layout"));
    if !files::read(&source.join("Dockerfile"))?.contains(&format!("image.version=\"{VERSION}\"")) {
        return Err(format!("packaging/container/Dockerfile: the version label is not {VERSION}"));
    }
    files::recreate(&stage)?;
    run(Command::new("sh").arg(source.join("rootfs.sh")).arg(&dist.tree).arg(stage.join("rootfs")))?;

    // The name that Docker and Podman show as `ferromq:VERSION`, and find under it.
    let name = format!("docker.io/library/ferromq:{VERSION}");
    let built = run(buildah(&work)
        .args(["build", "--quiet", "--isolation=chroot", "--pull-never", "--identity-label=false", "--target=image"])
        .args(["--build-context=build=build", &format!("--timestamp={}", dist.epoch), "--tag", &name])
        .arg(&source))
    .and_then(|()| run(buildah(&work).args(["push", "--quiet", &name, &format!("oci:layout:{name}")])));
    // Without root, the stored files belong to subordinate uids, and only buildah can delete them.
    output(buildah(&work).args(["rmi", "--all", "--force"]))?;
    built?;

    files::write(&layout.join("manifest.json"), docker_manifest(&layout)?)?;
    files::archive(&layout, &dist.artifacts.join(file_name(ARCH)), dist.epoch)
}

/// Describes the only image of an OCI layout for `docker load`.
fn docker_manifest(layout: &Path) -> Result<String, String> {
    let manifest = blobs(&files::read(&layout.join("index.json"))?).pop().ok_or("the OCI index has no image")?;
    let blobs = blobs(&files::read(&layout.join(manifest))?);
    let (config, layers) = blobs.split_first().ok_or("the OCI manifest is empty")?;
    Ok(format!(r#"[{{"Config":"{config}","RepoTags":["ferromq:{VERSION}"],"Layers":{layers:?}}}]"#))
}

/// Returns the paths of the blobs that buildah's JSON refers to, in order: a manifest has the configuration first.
fn blobs(json: &str) -> Vec<String> {
    let digests = json.split(r#""digest":"sha256:"#).skip(1).filter_map(|rest| rest.split('"').next());
    digests.map(|digest| format!("blobs/sha256/{digest}")).collect()
}
