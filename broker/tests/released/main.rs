//! The promises to users of earlier releases, checked against `compat-tests/golden/released/`: their stores open
//! completely, and their interfaces remain. These tests set the clock of the process, so they are a program of their own.

mod cluster;
#[path = "../common/mod.rs"]
mod common;
mod consumers;
#[allow(dead_code)]
#[path = "../failover/shared_queues/member.rs"]
mod member;
mod recording;
mod shadow;
mod stores;
mod surface;

use tokio::sync::Mutex;

/// Held by the test that sets the clock.
static CLOCK: Mutex<()> = Mutex::const_new(());
