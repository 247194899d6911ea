//! Builds the servers of the last release before the slow tests start, so that the build does not count towards their timeouts.

use test_support::revisions::{LAST_RELEASE, server};

fn main() {
    println!("{}", server(LAST_RELEASE, "mqbroker").display());
}
