//! Finds the broker to which a client connects.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use remoting::body::fastjson;
use remoting::body::route::TopicRouteData;
use remoting::{Command, RequestCode};

use crate::workload::{Connection, Workload};

/// After this time a client asks the next name server.
const LOOKUP_TIMEOUT: Duration = Duration::from_millis(500);

impl Workload {
    /// Opens a connection for a producer or consumer.
    pub async fn connect(&self) -> io::Result<Connection> {
        Connection::open(self.broker().await?, self.settings.user, self.settings.request_timeout).await
    }

    pub(super) async fn broker(&self) -> io::Result<SocketAddr> {
        if let Some(broker) = self.settings.broker {
            return Ok(broker);
        }
        let mut name_servers = self.settings.name_servers.clone();
        self.random.lock().shuffle(&mut name_servers);
        for name_server in name_servers {
            if let Some(master) = master(name_server, &self.flows[0].topic(0)).await {
                return Ok(master);
            }
        }
        Err(io::Error::other("no name server knows a master"))
    }
}

async fn master(name_server: SocketAddr, topic: &str) -> Option<SocketAddr> {
    let request = Command::request(RequestCode::GET_ROUTEINFO_BY_TOPIC).field("topic", topic);
    let response = Connection::open(name_server, None, LOOKUP_TIMEOUT).await.ok()?.require(request).await.ok()?;
    let route: TopicRouteData = fastjson::from_slice(&response.body).ok()?;
    route.broker_datas.first()?.broker_addrs.get(&0)?.parse().ok()
}
