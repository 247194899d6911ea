//! Keeps a new broker from bringing back a password that its cluster has replaced.
//!
//! A broker creates the super users of its configuration file when its store is new. That file is often an old copy.

use std::time::Duration;

use auth::{Signer, User};
use config::BrokerSetup;
use config::setup::addresses;
use futures_util::future::join_all;
use program::off_worker;
use remoting::body::cluster::ClusterInfo;
use remoting::body::fastjson;
use remoting::client::{Client, ClientOptions};
use remoting::{Command, RequestCode, ResponseCode, SerializeType};

use crate::access::users::{self, UsersError};
use crate::base::identity::Identity;
use crate::base::names;
use crate::metadata::store_origin;
use crate::wiring::start_error::StartError;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// Fails if the master of another replica group rejects a user that this broker is about to create. Servers that do not
/// respond stop nothing.
pub(super) async fn check(setup: &BrokerSetup, serialize: SerializeType) -> Result<(), StartError> {
    let first_users = users::first_users(setup);
    if first_users.is_empty() || !store_origin::is_new(&setup.store) || setup.shadow().is_some() {
        return Ok(());
    }
    let tls = Some(program::tls::open_with_peers(&setup.tls, setup.netty_client.use_tls, &setup.peers)?);
    let brokers = setup.protection.ha_addresses.clone();
    let identity = &Identity { tls, brokers, ..off_worker(|| Identity::new(&setup.broker, 0, 0, serialize)) };
    let masters = other_masters(setup, identity).await;
    let pairs = first_users.iter().flat_map(|user| masters.iter().map(move |master| (user, master)));
    let logins = Vec::from_iter(pairs.map(|(user, master)| log_in(identity, user, master)));
    Ok(join_all(logins).await.into_iter().collect::<Result<(), _>>()?)
}

/// The list is empty if this broker's own group has a master, because a replica takes its users from there.
async fn other_masters(setup: &BrokerSetup, identity: &Identity) -> Vec<String> {
    let client = identity.client();
    for name_server in addresses(setup.broker.namesrv_addr.as_deref()) {
        let request = Command::request(RequestCode::GET_BROKER_CLUSTER_INFO);
        let Ok(response) = client.call(name_server, request, REQUEST_TIMEOUT).await else { continue };
        let Ok(mut info) = fastjson::from_slice::<ClusterInfo>(&response.body) else { continue };
        info.broker_addr_table.retain(|_, group| group.cluster.as_ref() == Some(&identity.cluster));
        let master_of = |name: &String| info.broker_addr_table.get(name)?.broker_addrs.get(&0).cloned();
        return match master_of(&identity.name) {
            Some(_) => Vec::new(),
            None => info.broker_addr_table.keys().filter_map(master_of).collect(),
        };
    }
    Vec::new()
}

async fn log_in(identity: &Identity, user: &User, master: &str) -> Result<(), UsersError> {
    let sign = Some(admin::signing_hook(Signer::new(user.username.clone(), &user.password)));
    let client = Client::with(ClientOptions { sign, ..identity.options_for_brokers() });
    // No IP allowlist applies to this request.
    let request =
        Command::request(RequestCode::GET_MAX_OFFSET).field("topic", names::SELF_TEST_TOPIC).field("queueId", 0);
    let outdated =
        |remark| Err(UsersError::OutdatedUser { user: user.username.clone(), master: master.to_owned(), remark });
    match client.call(master, request, REQUEST_TIMEOUT).await {
        Ok(response) if response.code == ResponseCode::NO_PERMISSION.0 => outdated(response.remark.unwrap_or_default()),
        Ok(_) if has_other_password(&client, user, master).await => outdated("The password is the old one.".to_owned()),
        _ => Ok(()),
    }
}

/// A master also accepts an old password for a while, but this broker would keep that password for ever.
async fn has_other_password(client: &Client, user: &User, master: &str) -> bool {
    let request = Command::request(RequestCode::AUTH_GET_USER).field("username", &user.username);
    let Ok(response) = client.call(master, request, REQUEST_TIMEOUT).await else { return false };
    let stored = serde_json::from_slice::<admin::access::User>(&response.body).ok();
    stored
        .filter(|it| it.old_password_status.is_some())
        .and_then(|it| it.password)
        .is_some_and(|it| it != user.password)
}
