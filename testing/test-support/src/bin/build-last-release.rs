//! Builds the servers of the releases that the slow tests start, so that the builds do not count towards their timeouts.

use test_support::revisions::{TESTED_RELEASES, server};

fn main() {
    for commit in TESTED_RELEASES {
        println!("{}", server(commit, "mqbroker").display());
    }
}
