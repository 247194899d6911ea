//! Installs the artifacts of `cargo xtask dist` outside the checkout, and runs clients against them.
//!
//! The tests are slow and need root, so they are ignored; `cargo xtask packages [FILTER]` runs them.
//! `FERROMQ_ARTIFACTS` is the directory of the artifacts, and `FERROMQ_BIN_DIR` has the `mqadmin` of the tests.

#![cfg(target_os = "linux")]

mod chart;
mod compose;
mod container;
mod deb;
mod engine;
mod host;
mod image;
mod json;
mod publish;
mod swap;
mod tarball;
mod traffic;
