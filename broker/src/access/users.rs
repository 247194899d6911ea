//! The users of this broker and their rights, as the configuration and the files of the store have them.

use std::borrow::Cow;
use std::collections::HashSet;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use auth::{
    ACCESS_KEY, Action, AllowlistScope, Checks, Directory, FilesError, Need, PlainAcl, PlainAclError, PlainAclFiles,
    Policies, ResourceKind, Settings, SettingsError, Signer, User,
};
use config::network_policy::Credentials;
use config::{AuthConfig, BrokerRole, BrokerSetup, text};
use remoting::{Request, RequestCode, Text};
use thiserror::Error;

use super::replica_logins::ReplicaLogins;

/// The field of AUTH_LIST_USER with which a replica asks for a [page](auth::Page).
pub(crate) const PAGED: &str = "replicaPage";
/// The field with the name behind which that page begins.
pub(crate) const PAGE_AFTER: &str = "replicaPageAfter";
/// Java's remark for a request about users at a broker that stores none.
pub(crate) const NO_DIRECTORY: &str = "An system error occurred, please try again later.";

const USER_PROVIDER: (&str, &str) = (
    "authenticationMetadataProvider",
    "org.apache.rocketmq.auth.authentication.provider.LocalAuthenticationMetadataProvider",
);
const POLICY_PROVIDER: (&str, &str) = (
    "authorizationMetadataProvider",
    "org.apache.rocketmq.auth.authorization.provider.LocalAuthorizationMetadataProvider",
);

/// Why a broker that should check its clients does not start.
#[derive(Debug, Error)]
pub enum UsersError {
    /// The configuration.
    #[error(transparent)]
    Settings(#[from] SettingsError),
    /// The files of users and policies.
    #[error(transparent)]
    Files(#[from] FilesError),
    /// The access lists of version 4.
    #[error("the access lists of version 4 cannot be taken over: {0}")]
    PlainAcl(#[from] PlainAclError),
    /// There is no home directory to look for access lists in.
    #[error("{0}=true needs conf/plain_acl.yml; set rocketmqHome or ROCKETMQ_HOME to the directory that has it")]
    NoHome(&'static str),
    /// `aclEnable` is set and there are no accounts, so every request would be refused.
    #[error(
        "aclEnable=true, but {} has no accounts; add them, or set authenticationEnabled, authorizationEnabled and \
         initAuthenticationUser", .0.display()
    )]
    NoAccounts(PathBuf),
    /// A new broker would create a super user that the rest of its cluster does not accept.
    #[error(
        "the master {master} of this cluster rejects the user {user} of this broker's configuration: {remark} Write the \
         current name and password into initAuthenticationUser and innerClientAuthenticationCredentials"
    )]
    OutdatedUser { user: String, master: String, remark: String },
}

/// Who may send requests.
#[derive(Debug, Default)]
pub struct Users {
    /// Which requests are checked.
    pub(crate) checks: Checks,
    /// The users; `None` if the configuration has no place for them.
    pub(crate) directory: Option<Directory>,
    pub(crate) replica_logins: ReplicaLogins,
    /// The user as which the broker signs its own requests.
    pub(crate) broker_user: Option<String>,
}

impl Users {
    /// The user who signed a request; `None` if signatures of such requests are not checked.
    pub(crate) fn sender<'a>(&self, request: &Request<'a>) -> Option<Cow<'a, str>> {
        let name = || request.fields.get(ACCESS_KEY).map(Text::to_cow).unwrap_or_default();
        self.checks.needs_login(request.code).then(name)
    }

    /// Returns what is known about a replica that connects from an address.
    pub(crate) fn credentials_of_replica(&self, address: IpAddr) -> Credentials {
        let is_allowlisted = || self.directory.as_ref().is_some_and(|it| it.is_in_global_allowlist(address));
        match self.checks.are_on() {
            true if self.replica_logins.contains(address) || is_allowlisted() => Credentials::Verified,
            true => Credentials::Missing,
            false => Credentials::NotRequired,
        }
    }

    /// Whether a client may send messages to a topic. `user` is what [`Users::sender`] returned for it.
    pub(crate) fn may_publish(&self, user: Option<&str>, address: IpAddr, topic: &str) -> bool {
        let (Some(user), Some(directory)) = (user, &self.directory) else { return true };
        if !self.checks.needs_rights(RequestCode::SEND_MESSAGE.0) || directory.is_allowlisted(user, address) {
            return true;
        }
        let need = Need { kind: ResourceKind::Topic, name: Some(topic), actions: &[Action::Pub] };
        directory.current().account(user).is_some_and(|account| directory.authorize(account, address, [need]).is_ok())
    }

    /// Reads the users, and adds those of the configuration and of version 4. Also returns the credentials of the
    /// broker itself.
    ///
    /// # Errors
    /// See [`UsersError`]. The broker must not start then, because it would serve everybody.
    pub(crate) fn open(setup: &BrokerSetup) -> Result<(Users, Option<Signer>), UsersError> {
        let Configured { settings, accounts, live_files, mut warnings } = Configured::read(setup)?;
        let Settings { checks, has_users, first_users, mut signer } = settings;
        if !has_users {
            return Ok((Users { checks, ..Users::default() }, signer));
        }

        let default_files = || format!("{}/config", setup.store.store_path_root_dir);
        let files = setup.auth.auth_config_path.clone().unwrap_or_else(default_files);
        let open = if setup.broker.enable_controller_mode { Directory::open_replicated } else { Directory::open };
        let directory = open(Path::new(&files))?;
        for user in &first_users {
            directory.add(user.clone(), Vec::new())?;
            let current = directory.current();
            let Some(stored) = current.user(&user.username) else {
                warnings.push(stays_deleted(&user.username));
                continue;
            };
            if stored.password == user.password {
                continue;
            }
            // Java and earlier releases stored a UTF-8 password as ISO 8859-1, and other brokers expect that one.
            let is_garbled = stored.password.reveal() == text::latin1(user.password.reveal().as_bytes());
            if is_garbled && signer.as_ref().is_some_and(|signer| signer.access_key() == user.username) {
                signer = Some(Signer::new(user.username.clone(), &stored.password));
            }
            let cause = if is_garbled { ", because it was read in the encoding ISO 8859-1" } else { "" };
            warnings.push(format!(
                "the stored password of user {} differs from the configured one{cause}. The stored one stays in effect; \
                 change it with `mqadmin updateUser`",
                user.username
            ));
        }
        warnings.extend(migrate(&directory, accounts)?);
        if let Some(signer) = signer.as_ref().filter(|_| checks.are_on()) {
            directory.protect_replica_user(signer.clone());
        }
        if let Some((acl_files, names)) = &live_files {
            let scope = allowlist_scope(setup);
            warnings.extend(directory.follow_plain_acl::<UsersError>(Path::new(&files), acl_files.clone(), scope)?);
            let is_configured =
                |name: &String| names.contains(name) || first_users.iter().any(|user| user.username == *name);
            let current = directory.current();
            let others = current.users().map(|user| &user.username).filter(|name| !is_configured(name));
            warnings.extend(others.filter_map(|name| directory.rollback_warning(name)));
        }
        warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
        if let Some((acl_files, _)) = live_files
            && directory.current().users().next().is_none()
            && !directory.has_allowlist()
        {
            return Err(UsersError::NoAccounts(acl_files.main().to_owned()));
        }
        let broker_user = signer.as_ref().map(|signer| signer.access_key().to_owned());
        Ok((Users { checks, directory: Some(directory), broker_user, ..Users::default() }, signer))
    }
}

/// What the configuration and the ACL files of version 4 say.
struct Configured {
    settings: Settings,
    /// The accounts that `migrateAuthFromV1Enabled` imports once.
    accounts: Vec<(User, Policies)>,
    /// The files that the users follow with `aclEnable`, and the names of their accounts.
    live_files: Option<(PlainAclFiles, HashSet<String>)>,
    warnings: Vec<String>,
}

impl Configured {
    fn read(setup: &BrokerSetup) -> Result<Configured, UsersError> {
        let mut config = setup.auth.clone();
        // Java 5.5.0 ignores `aclEnable` and serves everybody.
        let is_version_4 = setup.broker.acl_enable && !config.authentication_enabled;
        if is_version_4 {
            (config.authentication_enabled, config.authorization_enabled) = (true, true);
        }
        let old_lists = match (is_version_4, config.migrate_auth_from_v1_enabled) {
            (true, _) => Some("aclEnable"),
            (_, true) => Some("migrateAuthFromV1Enabled"),
            _ => None,
        };
        if old_lists.is_some() || config.authentication_enabled {
            set_usual_providers(&mut config);
        }
        let settings = Settings::read(&config)?;
        let (mut acl, mut live_files, mut warnings) = (PlainAcl::default(), None, Vec::new());
        if let Some(key) = old_lists.filter(|_| settings.has_users) {
            let files =
                PlainAclFiles::in_home(Path::new(setup.broker.rocketmq_home.as_ref().ok_or(UsersError::NoHome(key))?));
            let read = files.read()?;
            if is_version_4 {
                live_files = Some((files, read.0.accounts.into_iter().map(|(user, _)| user.username).collect()));
            } else {
                (acl, warnings) = read;
            }
        }
        if let Some(addresses) = acl.describe_open_addresses() {
            warnings.push(format!(
                "version 4 took requests from these addresses without a signature; give their clients a user, because \
                 unsigned requests are refused now: {addresses}"
            ));
        }
        if settings.checks.are_on() && settings.signer.is_none() {
            warnings.push(
                "innerClientAuthenticationCredentials is not set: brokers that check their clients, such as the master \
                 of a slave, refuse the requests of this broker, unless an IP allowlist of ACL 1.0 admits it"
                    .to_owned(),
            );
        }
        let is_slave = setup.store.broker_role == BrokerRole::Slave;
        let trusts_any_master = setup.protection.ha_addresses.are_all() && !setup.peers.peer_certificate_required;
        if settings.has_users && settings.signer.is_some() && is_slave && trusts_any_master {
            warnings.push(
                "haAddresses is not set: this slave copies messages and users from any broker that registers as its \
                 master, and sends it signed requests; list the addresses of the brokers there"
                    .to_owned(),
            );
        }
        Ok(Configured { settings, accounts: acl.accounts, live_files, warnings })
    }
}

/// Returns the super users that a broker with `authenticationEnabled` creates. [`Users::open`] reports invalid settings.
pub(crate) fn first_users(setup: &BrokerSetup) -> Vec<User> {
    let mut config = setup.auth.clone();
    set_usual_providers(&mut config);
    let settings = Settings::read(&config).ok().filter(|settings| settings.checks.are_on());
    settings.map(|settings| settings.first_users).unwrap_or_default()
}

fn allowlist_scope(setup: &BrokerSetup) -> AllowlistScope {
    match &setup.protection.ha_addresses {
        _ if setup.extensions.acl_allowlist_enabled => AllowlistScope::All,
        brokers if brokers.are_all() => AllowlistScope::Off,
        brokers => AllowlistScope::Slaves(brokers.clone()),
    }
}

/// Sets the only providers of users and policies that FerroMQ has, unless the configuration names them.
fn set_usual_providers(config: &mut AuthConfig) {
    config.authentication_metadata_provider.get_or_insert_with(|| USER_PROVIDER.1.to_owned());
    config.authorization_metadata_provider.get_or_insert_with(|| POLICY_PROVIDER.1.to_owned());
}

/// Returns what `--check` tells about a rollback of the users, and about the accounts of ACL 1.0.
pub(crate) fn check_notes(setup: &BrokerSetup) -> Vec<String> {
    let auth = &setup.auth;
    if !auth.authentication_enabled {
        let home = setup.broker.rocketmq_home.as_ref().filter(|_| setup.broker.acl_enable);
        let read = home.and_then(|home| PlainAclFiles::in_home(Path::new(home)).read().ok());
        return read.map(|(acl, _)| acl.rejected_requests()).unwrap_or_default();
    }
    let providers = [
        (USER_PROVIDER, auth.authentication_metadata_provider.is_none()),
        (POLICY_PROVIDER, auth.authorization_enabled && auth.authorization_metadata_provider.is_none()),
    ];
    let missing = providers.into_iter().filter(|(_, is_missing)| *is_missing);
    missing
        .map(|((key, class), _)| format!("for a rollback, Java needs this line in the file: {key}={class}"))
        .collect()
}

/// Adds the accounts of version 4 whose names are new. Returns a warning for each that differs from its stored user.
fn migrate(directory: &Directory, accounts: Vec<(User, Policies)>) -> Result<Vec<String>, FilesError> {
    let (mut added, mut warnings) = (0, Vec::new());
    for (user, policies) in accounts {
        added += usize::from(directory.add(user.clone(), policies.clone())?);
        let Some(differences) = directory.current().differences_from(&user, &policies) else {
            warnings.push(stays_deleted(&user.username));
            continue;
        };
        if !differences.is_empty() {
            warnings.push(format!(
                "account {} in the ACL files of version 4 differs from the stored user in: {}. The stored user stays in \
                 effect; change it with `mqadmin updateUser` and `updateAcl`. Outside controller mode you can also delete \
                 it and restart to import it again",
                user.username,
                differences.join(", ")
            ));
        }
    }
    if added > 0 {
        tracing::info!(added, "users were created from the access lists of version 4");
    }
    Ok(warnings)
}

fn stays_deleted(user: &str) -> String {
    format!(
        "user {user} was deleted and is not imported again; remove it from the configuration, or create it with \
         `mqadmin createUser`"
    )
}

#[cfg(test)]
mod tests {
    use auth::{Password, Signed};

    use super::*;

    #[test]
    fn an_account_that_differs_from_its_stored_user_is_reported() {
        let dir = tempfile::tempdir().unwrap();
        let directory = Directory::open(&dir.path().join("config")).unwrap();
        let import = |password: &str, rules: &str| {
            let text = format!("accounts:\n- accessKey: billing\n  secretKey: {password}\n  topicPerms: [{rules}]\n");
            let files = PlainAclFiles::in_home(dir.path());
            std::fs::create_dir_all(files.main().parent().unwrap()).unwrap();
            std::fs::write(files.main(), text).unwrap();
            migrate(&directory, files.read().unwrap().0.accounts).unwrap().concat()
        };
        assert_eq!(import("pw-old", "A=PUB, B=SUB"), "");
        assert_eq!(import("pw-old", "B=SUB, A=PUB"), "");
        let warning = import("pw-new", "A=PUB, B=SUB");
        assert!(warning.contains("account billing") && warning.contains("in: secretKey.") && !warning.contains("pw-"));
        assert!(import("pw-old", "A=PUB").contains("in: permissions."));
        assert_eq!(directory.current().user("billing").unwrap().password.reveal(), "pw-old");
    }

    #[test]
    fn a_broker_keeps_signing_with_a_password_that_was_stored_garbled() {
        let dir = tempfile::tempdir().unwrap();
        let sign = |signer: Signer| signer.sign([("a", "b")].into_iter(), Signed { version: 0, body: b"" });
        let signature = |password: &str| {
            let mut setup = BrokerSetup::default();
            setup.store.store_path_root_dir = dir.path().display().to_string();
            set_usual_providers(&mut setup.auth);
            setup.auth.inner_client_authentication_credentials =
                Some(format!(r#"{{"accessKey":"inner","secretKey":"{password}"}}"#));
            sign(Users::open(&setup).unwrap().1.unwrap())
        };
        assert_eq!(signature("clÃ©"), signature("clé"));
        assert_eq!(signature("new"), sign(Signer::new("inner", &Password::new("new"))));
    }
}
