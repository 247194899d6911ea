//! `mqbroker` processes on disks that corrupt data or lose power.
#![allow(missing_docs)]

mod bit_rot;
mod damage;
mod loop_device;
mod lost_messages;
mod observe;
mod power_loss;
mod replicas;
