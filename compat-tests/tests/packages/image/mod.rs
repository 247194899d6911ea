//! The container image: its archive, the recipes written for Apache's image, and restricted containers.

mod archive;
mod dockerfile;
mod kubernetes;
mod manual;
mod recipes;
mod runtime;
mod smoke_test;
mod state;
mod testcontainers;
mod unpacked;

use std::path::PathBuf;

use compat_tests::harness::{Scratch, until};

use crate::container::{Container, Image, Spec};
use crate::engine::with_engine;

const NAMESRV: &str = "localhost:9876";
const STORE: &str = "/home/rocketmq/store";
const LOGS: &str = "/home/rocketmq/logs";
const STARTED: &str = "boot success";
const PROXY_STARTED: &str = "rocketmq-proxy startup successfully";

/// Runs the body of a test beside its own engine, with the image and a directory for volumes.
fn with_image(body: impl FnOnce(&Image, &Scratch)) {
    with_engine(|| body(&Image::built(), &Scratch::new()));
}

/// Returns a container for a command whose words have no spaces, with `NAMESRV_ADDR`.
fn container(image: &Image, command: &str) -> Spec {
    image.container(&command.split_whitespace().collect::<Vec<_>>()).env("NAMESRV_ADDR", NAMESRV)
}

fn start_namesrv(image: &Image) -> Container {
    container(image, "sh mqnamesrv").start_until(STARTED)
}

/// Repeats a shell command in a container until its output contains `text`.
#[track_caller]
fn await_sh(container: &Container, line: &str, text: &str) {
    until(&format!("{text} from {line}"), || container.exec(&["sh", "-c", line]).stdout.contains(text));
}

fn write(scratch: &Scratch, name: &str, content: &str) -> PathBuf {
    let file = scratch.join(name);
    std::fs::create_dir_all(file.parent().unwrap()).unwrap();
    std::fs::write(&file, content).unwrap();
    file
}
