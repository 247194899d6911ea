//! The users of this broker and their rights, as the configuration and the files of the store have them.

use std::borrow::Cow;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use auth::{
    ACCESS_KEY, Action, Checks, Directory, FilesError, Need, PlainAcl, PlainAclError, ResourceKind, Settings,
    SettingsError, Signer,
};
use config::{AuthConfig, BrokerRole, BrokerSetup};
use remoting::{Request, RequestCode, Text};
use thiserror::Error;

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
}

/// Who may send requests.
#[derive(Debug)]
pub struct Users {
    /// Which requests are checked.
    pub checks: Checks,
    /// The users; `None` if the configuration has no place for them.
    pub directory: Option<Directory>,
}

impl Users {
    /// The user who signed a request; `None` if signatures of such requests are not checked.
    pub fn sender<'a>(&self, request: &Request<'a>) -> Option<Cow<'a, str>> {
        let name = || request.fields.get(ACCESS_KEY).map(Text::to_cow).unwrap_or_default();
        self.checks.needs_login(request.code).then(name)
    }

    /// Whether a client may send messages to a topic. `user` is what [`Users::sender`] returned for it.
    pub fn may_publish(&self, user: Option<&str>, address: IpAddr, topic: &str) -> bool {
        let (Some(user), Some(directory)) = (user, &self.directory) else { return true };
        if !self.checks.needs_rights(RequestCode::SEND_MESSAGE.0) {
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
    pub fn open(setup: &BrokerSetup) -> Result<(Users, Option<Signer>), UsersError> {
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
        if old_lists.is_some() {
            set_usual_providers(&mut config);
        }
        let settings = Settings::read(&config)?;
        if !settings.has_users {
            return Ok((Users { checks: settings.checks, directory: None }, settings.signer));
        }

        let files = config.auth_config_path.unwrap_or_else(|| format!("{}/config", setup.store.store_path_root_dir));
        let directory = Directory::open(Path::new(&files))?;
        for user in settings.first_users {
            directory.add(user, Vec::new())?;
        }
        if let Some(key) = old_lists {
            let home = setup.broker.rocketmq_home.as_ref().ok_or(UsersError::NoHome(key))?;
            let conf = Path::new(home).join("conf");
            migrate(&directory, &conf)?;
            if is_version_4 && directory.current().users().next().is_none() {
                return Err(UsersError::NoAccounts(conf.join("plain_acl.yml")));
            }
        }
        if settings.checks.are_on() && settings.signer.is_none() {
            tracing::warn!(
                "innerClientAuthenticationCredentials is not set: brokers that check their clients, such as the master \
                 of a slave, refuse the requests of this broker"
            );
        }
        let is_slave = setup.store.broker_role == BrokerRole::Slave;
        if settings.signer.is_some() && is_slave && setup.protection.ha_addresses.are_all() {
            tracing::warn!(
                "haAddresses is not set: this slave copies messages and users from any broker that registers as its \
                 master, and sends it signed requests; list the addresses of the brokers there"
            );
        }
        Ok((Users { checks: settings.checks, directory: Some(directory) }, settings.signer))
    }
}

/// Sets the providers of users and policies, for which version 4 has no keys.
fn set_usual_providers(config: &mut AuthConfig) {
    let package = "org.apache.rocketmq.auth";
    config
        .authentication_metadata_provider
        .get_or_insert_with(|| format!("{package}.authentication.provider.LocalAuthenticationMetadataProvider"));
    config
        .authorization_metadata_provider
        .get_or_insert_with(|| format!("{package}.authorization.provider.LocalAuthorizationMetadataProvider"));
}

/// Adds the accounts of version 4 whose names are new.
fn migrate(directory: &Directory, conf: &Path) -> Result<(), UsersError> {
    let lists = PlainAcl::read(conf)?;
    let mut added = 0;
    for (user, policies) in lists.accounts {
        added += usize::from(directory.add(user, policies)?);
    }
    if added > 0 {
        tracing::info!(added, conf = %conf.display(), "users were created from the access lists of version 4");
    }
    if !lists.unusable.is_empty() {
        tracing::warn!(accounts = ?lists.unusable, "accounts of version 4 without a name or password were left out");
    }
    if !lists.open_addresses.is_empty() {
        let addresses = lists.open_addresses.iter().map(|open| match &open.account {
            Some(account) => format!("{} ({account})", open.address),
            None => open.address.clone(),
        });
        let addresses = addresses.collect::<Vec<_>>().join(", ");
        tracing::warn!(
            addresses,
            "version 4 took requests from these addresses without a signature; give their clients a user, because \
             unsigned requests are refused now"
        );
    }
    Ok(())
}
