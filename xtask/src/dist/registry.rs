//! Pushes the multi-architecture image and the chart to an OCI registry.

use std::collections::BTreeSet;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use super::{VERSION, chart, files, image};
use crate::cargo::{output, run};
use crate::conda::HELM;

const USER_VARIABLE: &str = "REGISTRY_USER";
const PASSWORD_VARIABLE: &str = "REGISTRY_PASSWORD";

/// A registry, with the namespace in which the repositories are.
pub(super) struct Registry<'a> {
    host: &'a str,
    /// The host, followed by the namespace if there is one.
    prefix: &'a str,
    uses_tls: bool,
}

impl<'a> Registry<'a> {
    /// Parses `[http://]HOST[:PORT][/NAMESPACE]`.
    pub(super) fn parse(text: &'a str) -> Result<Self, String> {
        let prefix = text.strip_prefix("http://").unwrap_or(text).trim_end_matches('/');
        let host = prefix.split('/').next().unwrap_or_default();
        let is_allowed = |char: char| matches!(char, 'a'..='z' | '0'..='9' | '.' | ':' | '/' | '-' | '_');
        // Container tools read a name without a dot or a port as a namespace of their default registry.
        if !host.contains(['.', ':']) || prefix.contains("//") || !prefix.chars().all(is_allowed) {
            return Err("expected a registry in lower case, such as registry.example.com/team".to_owned());
        }
        let is_docker_hub = host == "docker.io" || host.ends_with(".docker.io") || host.ends_with(".docker.com");
        if is_docker_hub && (host != "docker.io" || prefix.split('/').count() != 2) {
            return Err("expected Docker Hub as docker.io/NAMESPACE, because it has no deeper paths".to_owned());
        }
        Ok(Registry { host, prefix, uses_tls: !text.starts_with("http://") })
    }

    /// Pushes the archives `images` under one tag, and then the chart. Temporary files go into `work`.
    pub(super) fn push(&self, images: &BTreeSet<PathBuf>, chart: &Path, work: &Path) -> Result<(), String> {
        image::TOOLS.provide()?;
        let repository = format!("{}/ferromq", self.prefix);
        let chart = chart::for_registry(chart, &repository, &work.join("chart"))?;
        let credentials = work.join("credentials.json");
        files::write(&credentials, r#"{"auths":{}}"#)?;
        let pushed = self
            .log_in(&credentials, work)
            .and_then(|()| self.push_images(images, &repository, &credentials, work))
            .and_then(|()| self.push_chart(&chart, &credentials));
        pushed.and(std::fs::remove_file(&credentials).map_err(files::failed(&credentials)))
    }

    /// Saves the credentials of the environment in a file. Both buildah and Helm log in, because they save the
    /// credentials for Docker Hub under different names.
    fn log_in(&self, credentials: &Path, work: &Path) -> Result<(), String> {
        let variable = |name| std::env::var(name).ok().filter(|value| !value.is_empty());
        let (user, password) = match (variable(USER_VARIABLE), variable(PASSWORD_VARIABLE)) {
            (Some(user), Some(password)) => (user, password),
            (None, None) => return Ok(()),
            _ => return Err(format!("set both {USER_VARIABLE} and {PASSWORD_VARIABLE}, or neither")),
        };
        let (mut buildah, mut helm) = (image::buildah(work), HELM.provide()?);
        buildah.arg("login").args(self.buildah_options(credentials));
        helm.args(["registry", "login"]).args(self.helm_options(credentials));
        for mut login in [buildah, helm] {
            // An argument would be visible in the log and in the process list.
            let (input, mut writer) = io::pipe().map_err(|error| error.to_string())?;
            let password = password.clone();
            std::thread::spawn(move || writer.write_all(password.as_bytes()));
            run(login.args(["--username", &user, "--password-stdin", self.host]).stdin(input))?;
        }
        Ok(())
    }

    fn push_images(
        &self,
        images: &BTreeSet<PathBuf>,
        repository: &str,
        credentials: &Path,
        work: &Path,
    ) -> Result<(), String> {
        const INDEX: &str = "localhost/index";
        output(image::buildah(work).args(["manifest", "create", INDEX]))?;
        for archive in images {
            output(image::buildah(work).args([
                "manifest",
                "add",
                INDEX,
                &format!("oci-archive:{}", archive.display()),
            ]))?;
        }
        run(image::buildah(work)
            .args(["manifest", "push", "--all", "--format=oci"])
            .args(self.buildah_options(credentials))
            .args([INDEX, &format!("docker://{repository}:{VERSION}")]))
    }

    fn push_chart(&self, chart: &Path, credentials: &Path) -> Result<(), String> {
        let destination = format!("oci://{}", self.prefix);
        run(HELM.provide()?.arg("push").args(self.helm_options(credentials)).arg(chart).arg(destination))
    }

    fn helm_options(&self, credentials: &Path) -> [String; 2] {
        [format!("--registry-config={}", credentials.display()), format!("--plain-http={}", !self.uses_tls)]
    }

    fn buildah_options(&self, credentials: &Path) -> [String; 2] {
        [format!("--authfile={}", credentials.display()), format!("--tls-verify={}", self.uses_tls)]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_registry_names_its_host_and_uses_tls_by_default() {
        let parse = |text| Registry::parse(text).ok().map(|it| (it.host, it.prefix, it.uses_tls));
        assert_eq!(parse("example.com/a/b/"), Some(("example.com", "example.com/a/b", true)));
        assert_eq!(parse("http://localhost:5000"), Some(("localhost:5000", "localhost:5000", false)));
        for invalid in ["", "team", "team/a.b", "oci://example.com", "example.com/Team", "user:password@example.com"] {
            assert_eq!(parse(invalid), None, "{invalid}");
        }
    }

    #[test]
    fn docker_hub_needs_exactly_one_namespace() {
        assert!(Registry::parse("docker.io/team/").is_ok());
        for invalid in ["docker.io", "docker.io/team/mq", "index.docker.io/team", "hub.docker.com/team"] {
            assert!(Registry::parse(invalid).is_err_and(|error| error.contains("docker.io/NAMESPACE")), "{invalid}");
        }
    }
}
