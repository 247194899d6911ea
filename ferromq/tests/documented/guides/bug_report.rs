//! Searches the file of `mqadmin doctor --report` for the secrets of the security guide's cluster.

use serde_json::Value;

use super::machine::Network;

/// Prints the guide's passwords, and each line of its private keys.
const PRINT_SECRETS: &str = "printenv ROCKETMQ_SECRET_KEY SHOP_PASSWORD
grep -o '[0-9a-f]\\{32\\}' /etc/ferromq/broker.conf
grep -hv -e ----- cluster/ca/ca.key /etc/ferromq/tls/tls.key";
/// The guide has sent this message.
const BODY: &str = "third";

pub(super) fn assert_has_no_secret(network: &mut Network) {
    let secrets = network.run_ok(1, PRINT_SECRETS);
    // The file is also written for an unhealthy cluster.
    network.run_ok(1, "mqadmin doctor --quick --production --report report.json || [ $? = 3 ]");
    let text = network.run_ok(1, "cat report.json");
    for secret in secrets.lines().chain([BODY]) {
        assert_eq!(text.lines().find(|line| line.contains(secret)), None);
    }

    let report: Value = serde_json::from_str(&text).unwrap();
    for kind in ["nameServers", "controllers", "brokers"] {
        let servers = report["settings"][kind].as_object().unwrap();
        let directories = Vec::from_iter(servers.values().filter_map(|it| it["values"]["tls.directory"].as_str()));
        assert_eq!(directories.len(), 3, "{kind}: {servers:?}");
    }
}
