//! A child process with its log.

pub use test_support::LoggedProcess as Process;
