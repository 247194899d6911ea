//! Recognizes text that was meant to refer to a secret, so that it does not become a password that everybody can read.

use thiserror::Error;

/// A bare name counts as a variable if it has one of these parts. `$ECRET123` is a password.
const NAME_PARTS: [&str; 6] = ["_", "PASS", "PW", "SECRET", "TOKEN", "KEY"];

/// Other tools name the place of a secret with one of these words: `env:NAME`, `{file: PATH}`, `!secret NAME`.
const SOURCES: [&str; 6] = ["env", "file", "secret", "secretkeyref", "vault", "ssm"];
/// These begin the paths of mounted secrets, and the names and ciphertexts of secret stores.
const PREFIXES: [&str; 8] =
    ["<path:", "/run/secrets/", "/var/run/secrets/", "arn:aws:", "enc[", "enc(", "{cipher}", "$ansible_vault;"];

/// A password is rejected. The text does not quote it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("the password looks like a variable or a reference that nothing has resolved; write the password itself")]
pub struct UnresolvedReference;

pub(crate) fn check(password: &str) -> Result<(), UnresolvedReference> {
    let text = password.trim();
    let is_mask = text.len() >= 3 && text.chars().all(|it| it == '*');
    if is_mask || is_variable(text) || is_reference(&text.to_ascii_lowercase()) {
        return Err(UnresolvedReference);
    }
    Ok(())
}

/// Recognizes the places of secrets, in lower case.
fn is_reference(text: &str) -> bool {
    let has_source = |text: &str, separator| {
        let source = text.split_once(separator).filter(|(_, place)| !place.is_empty());
        source.is_some_and(|(source, _)| SOURCES.contains(&source.trim_matches([' ', '"', '\''])))
    };
    let is_scheme =
        |scheme: &str| scheme.len() >= 2 && scheme.chars().all(|it| it.is_ascii_alphanumeric() || it == '+');
    has_source(text.strip_prefix('{').unwrap_or(text), ':')
        || text.strip_prefix('!').is_some_and(|tagged| has_source(tagged, ' '))
        || text.split_once("://").is_some_and(|(scheme, _)| is_scheme(scheme))
        || PREFIXES.iter().any(|prefix| text.starts_with(prefix))
}

/// Recognizes the forms of shells, Compose, Kubernetes, Windows and templates.
fn is_variable(text: &str) -> bool {
    let enclosed = |start, end| text.strip_prefix(start)?.strip_suffix(end);
    let has_braced_name = text.split("${").skip(1).any(|rest| {
        rest.split_once('}').is_some_and(|(inner, _)| inner.split([':', '-', '.']).next().is_some_and(is_name))
    });
    let is_template = [("${", "}"), ("$(", ")"), ("{{", "}}"), ("<%", "%>"), ("#{", "}"), ("`", "`")]
        .into_iter()
        .any(|(start, end)| enclosed(start, end).is_some());
    let bare_name = [("$env:", ""), ("$", ""), ("env.", ""), ("%", "%"), ("<", ">"), ("__", "__")]
        .into_iter()
        .find_map(|(start, end)| enclosed(start, end));
    has_braced_name || is_template || bare_name.is_some_and(is_usual_name)
}

fn is_name(text: &str) -> bool {
    text.starts_with(|first: char| !first.is_ascii_digit())
        && text.chars().all(|it| it.is_ascii_alphanumeric() || it == '_')
}

fn is_usual_name(text: &str) -> bool {
    let upper_case = text.to_ascii_uppercase();
    let has_one_case = text == upper_case || text == text.to_ascii_lowercase();
    is_name(text) && has_one_case && NAME_PARTS.iter().any(|part| upper_case.contains(part))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn references_are_rejected_and_passwords_with_their_signs_are_not() {
        for variable in [
            "${SHOP_PASSWORD}",
            " ${pw:-x} ",
            "pre-${SUFFIX}",
            "${{ secrets.MQ }}",
            "$ADMIN_PASSWORD",
            "$password",
            "$env:MQ_PW",
            "$(openssl rand -hex 16)",
            "%MQ_SECRET%",
            "{{ .Values.password }}",
            "<%= ENV['PW'] %>",
            "{env: SHOP_PASSWORD}",
            r#"{ "file": "pw.txt" }"#,
            "env:PW",
            "ENV: PW",
            "file:./pw",
            "file:///run/secrets/pw",
            "/run/secrets/pw",
            "!secret shop_pw",
            "vault:kv/data/mq#password",
            "ref+vault://kv/mq",
            "op://team/mq/password",
            "arn:aws:secretsmanager:eu-west-1:1:secret:mq",
            "ENC[AES256_GCM,data:p673w==,iv:YY=,type:str]",
            "ENC(G6N718UuyPE5bHyWKyuLQSm02auQPUtm)",
            "******",
            "<path:secret/data/mq#pw>",
            "<password>",
            "#{MQ_PASSWORD}",
            "__MQ_PASSWORD__",
            "env.MQ_PASSWORD",
            "`cat pw`",
        ] {
            assert_eq!(check(variable), Err(UnresolvedReference), "{variable}");
        }
        for password in
            ["", "$", "$ECRET123", "$Password1", "pa$$word", "$2b$10$x_y", "a${", "x${9}y", "%100%", "{x}", "a$(b"]
        {
            assert_eq!(check(password), Ok(()), "{password}");
        }
        for password in [
            "secret",
            "secret123",
            "env",
            "file:",
            "my:secret",
            "!secret1",
            "a*b***",
            "/x9+Qk==",
            "encore",
            "p@://",
            "<x9Q>",
        ] {
            assert_eq!(check(password), Ok(()), "{password}");
        }
    }
}
