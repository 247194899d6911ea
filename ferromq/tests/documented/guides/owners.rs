//! A server replaces its files, so they may belong to root as long as it can write to their directory.

use super::machine::Network;
use super::network_with_a_source;

#[test]
fn a_shadow_is_promoted_if_it_can_replace_its_file() {
    let mut network = network_with_a_source();
    let promote = "mqadmin promote -n 10.0.0.1:9876 -b broker-a --shadow 10.0.0.2:10911 --force";
    let start = format!(
        "printf '%s\\n' brokerName=broker-a brokerIP1=$IP brokerIP2=$IP shadowOf=10.0.0.1:9876 \
    storePathRootDir=/var/lib/ferromq/store > /etc/ferromq/broker.conf
systemctl start ferromq-broker
chmod 444 /etc/ferromq/broker.conf
until {promote} --dry-run > ~/plan 2>&1; do grep 'its new role' ~/plan && exit 1; sleep 0.2; done
grep 'can be promoted' ~/plan"
    );
    network.run_ok(2, &start);
    // Nothing is read-only for a server that runs as root.
    if network.run_ok(2, "runuser -u ferromq -- id -u") != "0\n" {
        let script = format!("chmod g-w,u-w /etc/ferromq; {promote} --dry-run || true; chmod g+w,u+w /etc/ferromq");
        assert!(network.run_ok(2, &script).contains("could not save its new role"));
    }
    network.run_ok(1, "systemctl stop ferromq-broker");
    network.run_ok(2, &format!("until {promote}; do sleep 0.2; done; grep -x shadowOf= /etc/ferromq/broker.conf"));
}

#[test]
fn an_acl_file_of_the_operator_is_replaced_unless_it_is_read_only() {
    let mut network = Network::new();
    let update = "mqadmin updateAclConfig -b 10.0.0.1:10911 -s password-2 -a";
    let script = format!(
        "echo 'accounts: [{{accessKey: operator, secretKey: password-1, admin: true}}]' > /etc/ferromq/plain_acl.yml
ln -s /etc/ferromq /var/lib/ferromq/conf
printf '%s\\n' aclEnable=true rocketmqHome=/var/lib/ferromq brokerIP1=$IP namesrvAddr=10.0.0.1:9876 >> /etc/ferromq/broker.conf
systemctl start ferromq-namesrv ferromq-broker
export ROCKETMQ_ACCESS_KEY=operator ROCKETMQ_SECRET_KEY=password-1
until mqadmin brokerStatus -b 10.0.0.1:10911; do sleep 0.2; done
{update} first-account
grep first-account /etc/ferromq/plain_acl.yml"
    );
    network.run_ok(1, &script);
    if network.run_ok(1, "runuser -u ferromq -- id -u") != "0\n" {
        let (code, printed) = network.run(1, &format!("chmod 444 /etc/ferromq/plain_acl.yml; {update} second-account"));
        assert!(code == Some(1) && printed.contains("Permission denied"), "{printed}");
    }
}
