//! A stand-in for kube-proxy and the cluster's DNS. Both follow the control plane's EndpointSlices.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use serde_json::Value;

use super::api;
use super::helm::{NAMESPACE, selects};
use crate::bridge::{Bridge, forward};
use crate::host::ADDRESS;
use crate::json::{items, named, number, text};

#[derive(Default)]
pub struct Services {
    /// For how long a pod's name keeps its predecessor's address.
    pub stale_dns_time: Duration,
    /// The endpoints of each port, by Service and port name.
    endpoints: BTreeMap<String, BTreeMap<String, Endpoints>>,
    /// The latest address of each pod's name, and when it takes effect if it has not yet.
    names: BTreeMap<String, (Ipv4Addr, Option<Instant>)>,
}

type Endpoints = Arc<Mutex<Vec<SocketAddr>>>;

/// Returns the DNS name of a Service.
pub fn service_name(name: &str) -> String {
    format!("{name}.{NAMESPACE}.svc.cluster.local")
}

impl Services {
    pub fn sync(&mut self, bridge: &mut Bridge) {
        let slices = api::list("endpointslices");
        for service in api::list("services") {
            let name = text(&service["metadata"]["name"]);
            let slices = slices.iter().filter(|it| it["metadata"]["labels"]["kubernetes.io/service-name"] == name);
            if service["spec"]["clusterIP"] == "None" {
                slices.flat_map(ready_endpoints).for_each(|endpoint| self.note_name(name, endpoint));
                continue;
            }
            for (port, endpoints) in self.endpoints.entry(name.to_owned()).or_insert_with(|| serve(&service, bridge)) {
                *endpoints.lock().unwrap() = slices.clone().flat_map(|slice| targets(slice, port)).collect();
            }
        }
        for (name, (address, due)) in &mut self.names {
            if due.take_if(|due| *due <= Instant::now()).is_some() {
                bridge.publish(name, *address);
            }
        }
    }

    /// Whether DNS returns this address for a pod, and every Service that selects the pod leads to it.
    pub fn lead_to(&self, pod: &Value) -> bool {
        let address: Ipv4Addr = text(&pod["status"]["podIP"]).parse().unwrap();
        let services = api::list("services");
        let selecting = services.iter().filter(|service| {
            service["spec"]["clusterIP"] != "None" && selects(&service["spec"]["selector"], &pod["metadata"]["labels"])
        });
        let has_pod = |endpoints: &Endpoints| endpoints.lock().unwrap().iter().any(|it| it.ip() == address);
        let mut ports = selecting.map(|service| self.endpoints.get(text(&service["metadata"]["name"])));
        self.names.values().any(|name| *name == (address, None))
            && ports.all(|ports| ports.is_some_and(|ports| ports.values().all(has_pod)))
    }

    fn note_name(&mut self, service: &str, endpoint: &Value) {
        let Some(host) = endpoint["hostname"].as_str() else { return };
        let name = format!("{host}.{}", service_name(service));
        if self.names.get(&name).is_none_or(|(known, _)| *known != address(endpoint)) {
            self.names.insert(name, (address(endpoint), Some(Instant::now() + self.stale_dns_time)));
        }
    }
}

/// Gives a Service an address, whose ports forward connections to their endpoints in turn. The node is [`ADDRESS`].
fn serve(service: &Value, bridge: &mut Bridge) -> BTreeMap<String, Endpoints> {
    let address = bridge.add_address();
    bridge.publish(&service_name(text(&service["metadata"]["name"])), address);
    let listen = |port: &Value| {
        let endpoints = Endpoints::default();
        let on_node = port.get("nodePort").map(|port| (ADDRESS.parse().unwrap(), number(port)));
        for from in on_node.into_iter().chain([(address, number(&port["port"]))]) {
            let (shared, mut connections) = (endpoints.clone(), 0_usize);
            forward(from.into(), move || {
                let endpoints = shared.lock().unwrap();
                connections += 1;
                Some(endpoints[connections.checked_rem(endpoints.len())?])
            });
        }
        (text(&port["name"]).to_owned(), endpoints)
    };
    items(&service["spec"]["ports"]).map(listen).collect()
}

fn targets(slice: &Value, port: &str) -> Vec<SocketAddr> {
    let Some(port) = named(&slice["ports"], &port.into()) else { return Vec::new() };
    ready_endpoints(slice).map(|endpoint| (address(endpoint), number(&port["port"])).into()).collect()
}

fn ready_endpoints(slice: &Value) -> impl Iterator<Item = &Value> {
    items(&slice["endpoints"]).filter(|endpoint| endpoint["conditions"]["ready"] == true)
}

fn address(endpoint: &Value) -> Ipv4Addr {
    text(&endpoint["addresses"][0]).parse().unwrap()
}
