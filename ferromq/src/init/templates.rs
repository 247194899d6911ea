//! The contents of the files of a new cluster.

use super::certificates::Certificates;
use super::node::Node;

const NAME_SERVER_PORT: u16 = 9876;
const CONTROLLER_PORT: u16 = 9878;
const TLS_DIRECTORY: &str = "/etc/ferromq/tls";
const PASSWORD_BYTES: usize = 16;

pub(super) struct ClusterFiles<'a> {
    nodes: &'a [Node],
    certificates: Certificates,
    admin_password: String,
    broker_password: String,
}

impl<'a> ClusterFiles<'a> {
    pub(super) fn new(nodes: &'a [Node], certificates: Certificates) -> Result<ClusterFiles<'a>, getrandom::Error> {
        Ok(ClusterFiles {
            nodes,
            certificates,
            admin_password: random_password()?,
            broker_password: random_password()?,
        })
    }

    /// Returns the relative path and the content of each file.
    pub(super) fn all(&self) -> Vec<(String, String)> {
        let Certificates { ca_certificate, ca_key, server_certificate, server_key, extensions } = &self.certificates;
        let of_ca = [("ca.crt", ca_certificate), ("ca.key", ca_key), ("names", extensions)];
        let mut files = Vec::from_iter(of_ca.map(|(name, content)| (format!("ca/{name}"), content.clone())));
        for (number, node) in (1..).zip(self.nodes) {
            let own = [
                ("conf/namesrv.conf", format!("listenPort={NAME_SERVER_PORT}\ntls.directory={TLS_DIRECTORY}\n")),
                ("conf/controller.conf", self.controller(number)),
                ("conf/broker.conf", self.broker(node)),
                ("conf/console.conf", self.console()),
                ("conf/tls/ca.crt", ca_certificate.clone()),
                ("conf/tls/tls.crt", server_certificate.clone()),
                ("conf/tls/tls.key", server_key.clone()),
                ("ferromq.env", self.variables()),
            ];
            files.extend(own.map(|(name, content)| (format!("node{number}/{name}"), content)));
        }
        files
    }

    fn addresses(&self, port: u16) -> String {
        Vec::from_iter(self.nodes.iter().map(|node| node.with_port(port))).join(";")
    }

    fn controller(&self, number: usize) -> String {
        let peers =
            (1..).zip(self.nodes).map(|(number, node)| format!("n{number}-{}", node.with_port(CONTROLLER_PORT)));
        let peers = Vec::from_iter(peers).join(";");
        format!(
            "controllerDLegerGroup=ctl
controllerDLegerPeers={peers}
controllerDLegerSelfId=n{number}
tls.directory={TLS_DIRECTORY}
metricsExporterType=PROM
metricsPromExporterPort=5558
"
        )
    }

    fn broker(&self, node: &Node) -> String {
        let ClusterFiles { admin_password, broker_password, .. } = self;
        let name_servers = self.addresses(NAME_SERVER_PORT);
        let controllers = self.addresses(CONTROLLER_PORT);
        format!(
            r#"brokerClusterName=DefaultCluster
# The brokers with the same name form one replica group.
brokerName=broker-a
namesrvAddr={name_servers}
storePathRootDir=/var/lib/ferromq/store
# Clients connect to the first address, and replicas to the second.
brokerIP1={node}
brokerIP2={node}
enableControllerMode=true
controllerAddr={controllers}
# The master never acknowledges a message alone.
minInSyncReplicas=2
# A producer's typo creates no topic.
autoCreateTopicEnable=false
metricsExporterType=PROM
# Servers reject plaintext, and verify each other's certificates.
tls.directory={TLS_DIRECTORY}
authenticationEnabled=true
authorizationEnabled=true
# The first startup creates both super users. Brokers sign their requests to each other as the second.
initAuthenticationUser={{"username":"admin","password":"{admin_password}"}}
innerClientAuthenticationCredentials={{"accessKey":"broker","secretKey":"{broker_password}"}}
"#
        )
    }

    fn console(&self) -> String {
        let name_servers = self.addresses(NAME_SERVER_PORT);
        format!(
            "consoleBindAddress=127.0.0.1
namesrvAddr={name_servers}
tls.directory={TLS_DIRECTORY}
authenticationEnabled=true
"
        )
    }

    fn variables(&self) -> String {
        let name_servers = self.addresses(NAME_SERVER_PORT);
        let password = &self.admin_password;
        format!(
            "export NAMESRV_ADDR='{name_servers}'
export ROCKETMQ_ACCESS_KEY=admin ROCKETMQ_SECRET_KEY={password}
export ROCKETMQ_TLS_CA={TLS_DIRECTORY}/ca.crt
export JAVA_OPT_EXT='-Dtls.client.certPath={TLS_DIRECTORY}/tls.crt -Dtls.client.keyPath={TLS_DIRECTORY}/tls.key'
"
        )
    }
}

fn random_password() -> Result<String, getrandom::Error> {
    let mut bytes = [0; PASSWORD_BYTES];
    getrandom::fill(&mut bytes)?;
    Ok(data_encoding::HEXLOWER.encode(&bytes))
}
