//! Compares the manual with the programs, and checks its links.
//!
//! `UPDATE_DOCS=1 cargo test --workspace --test documented` rewrites the generated parts.
#![allow(missing_docs)]

mod cli;
mod configuration;
mod links;
mod page;
mod requests;
mod version;
