//! The proxy in front of a name server and brokers.

mod connections;
mod gateway;
mod layouts;
mod process;
mod renewal;
mod requests;
mod service;
mod static_topics;
mod users;

use test_cluster::sdk;
