//! Decides whether anything says that other machines take part. Otherwise a broker serves only its own machine.

use std::net::IpAddr;

use config::network_policy::Reach;
use config::{BrokerRole, BrokerSetup, ClientAuth, Config, ProxySetup, environment};

use crate::metadata::store_origin;

/// The container images set this variable. Clients of a container are on other machines, as far as it can tell.
const CONTAINER_VARIABLE: &str = "FERROMQ_CONTAINER";

/// A user who states one of these keys has thought about other machines, whatever its value is.
const OPENING_KEYS: [&str; 7] = [
    "bindAddress",
    "brokerIP1",
    "brokerIP2",
    "adminAddresses",
    "haAddresses",
    "advertisedListeners",
    "replicaGroupAddress",
];

/// The line with which a broker says that it serves only its own machine.
pub(crate) const OWN_MACHINE_NOTE: &str =
    "Only this machine is served. To serve others, add bindAddress=0.0.0.0 to broker.conf";

/// Returns the reach that the configuration and the environment ask for.
pub fn of_settings(setup: &BrokerSetup, proxy: Option<&ProxySetup>) -> Reach {
    let (broker, tls) = (&setup.broker, &setup.tls);
    let is_stated = OPENING_KEYS.into_iter().any(|key| setup.is_stated(key))
        || proxy.is_some_and(|proxy| proxy.proxy.is_stated("bindAddress"));
    let authenticates =
        setup.auth.authentication_enabled || broker.acl_enable || tls.need_client_auth != ClientAuth::None;
    let looks_up_servers = broker.fetch_namesrv_addr_by_address_server || broker.fetch_name_srv_addr_by_dns_lookup;
    let is_container = environment::variable(CONTAINER_VARIABLE).is_some_and(|value| !value.is_empty());
    let has_peers = looks_up_servers || names_network_address(setup) || expects_replicas(setup);
    if is_stated || authenticates || is_container || has_peers { Reach::Network } else { Reach::OwnMachine }
}

/// As [`of_settings`], but a store whose clients are unknown keeps serving them.
pub fn of_settings_and_store(setup: &BrokerSetup, proxy: Option<&ProxySetup>) -> Reach {
    if store_origin::may_have_unknown_clients(&setup.store) { Reach::Network } else { of_settings(setup, proxy) }
}

/// Other machines can use the same address for a server unless it is a loopback one, also if this machine has it.
fn names_network_address(setup: &BrokerSetup) -> bool {
    let is_loopback = |address: &String| {
        let host = address.rsplit_once(':').map_or(address.as_str(), |(host, _)| host).trim_matches(['[', ']']);
        let is_local = |ip: IpAddr| ip.to_canonical().is_loopback() || ip.is_unspecified();
        host.eq_ignore_ascii_case("localhost") || host.parse().is_ok_and(is_local)
    };
    !setup.named_servers().iter().all(is_loopback)
}

fn expects_replicas(setup: &BrokerSetup) -> bool {
    let store = &setup.store;
    store.broker_role == BrokerRole::SyncMaster
        || [store.in_sync_replicas, store.min_in_sync_replicas, store.total_replicas].iter().any(|count| *count > 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn setup(lines: &str) -> BrokerSetup {
        let overrides = Vec::from_iter(lines.split_whitespace().map(str::to_owned));
        BrokerSetup::read_with_overrides(None, &overrides).unwrap().0
    }

    #[test]
    fn each_sign_of_other_machines_opens_the_broker() {
        for lines in [
            "namesrvAddr=",
            "namesrvAddr=localhost:9876;127.0.0.2:9876;[::1]:9876;0.0.0.0:9876 brokerName=a metricsExporterType=PROM",
            "namesrvAddr= brokerRole=ASYNC_MASTER inSyncReplicas=1",
        ] {
            assert_eq!(of_settings(&setup(lines), None), Reach::OwnMachine, "{lines}");
        }
        for lines in [
            "bindAddress=0.0.0.0",
            "brokerIP1=127.0.0.1",
            "brokerIP2=127.0.0.1",
            "adminAddresses=::1",
            "haAddresses=::1",
            "advertisedListeners=outside://mq:1",
            "authenticationEnabled=true",
            "aclEnable=true",
            "tls.directory=/tls",
            "namesrvAddr=localhost:9876;9.9.9.9:9876",
            "enableControllerMode=true controllerAddr=9.9.9.9:9878",
            "namesrvAddr=this-machine:9876",
            "namesrvAddr= brokerRole=SYNC_MASTER",
            "namesrvAddr= inSyncReplicas=2",
            "namesrvAddr= totalReplicas=2",
            "haMasterAddress=9.9.9.9:10912",
            "shadowOf=9.9.9.9:9876",
            "fetchNamesrvAddrByAddressServer=true",
        ] {
            assert_eq!(of_settings(&setup(lines), None), Reach::Network, "{lines}");
        }
    }

    #[test]
    fn only_a_store_that_this_release_has_created_stays_closed() {
        for (was_created_here, expected) in [(true, Reach::OwnMachine), (false, Reach::Network)] {
            let dir = tempfile::tempdir().unwrap();
            let setup = setup(&format!("namesrvAddr= storePathRootDir={}", dir.path().display()));
            assert_eq!(of_settings_and_store(&setup, None), Reach::OwnMachine);
            if was_created_here {
                store_origin::record_creator(&setup.store);
            }
            std::fs::create_dir_all(dir.path().join("config")).unwrap();
            std::fs::write(dir.path().join("config/topics.json"), "{}").unwrap();
            store_origin::record_creator(&setup.store);
            assert_eq!(of_settings_and_store(&setup, None), expected);
        }
    }
}
