//! The console against the old Java servers of the migration tests.

use super::Console;
use super::http::Client;

/// Logs in, and returns the pages that lack what they should show.
pub(crate) fn visit(namesrv: &str, master: &str, (user, password): (&str, &str)) -> Vec<String> {
    let console = Console::start(namesrv, "");
    let (mut client, mut failures) = (Client::new(&console.url), Vec::new());
    client.log_in(user, "a wrong password");
    assert_ne!(client.get("/topics").status, 200, "a wrong password has opened the console");
    client.log_in(user, password);
    for (path, expected) in [
        ("/", "Messages in"),
        ("/problems", "Problems"),
        ("/brokers", "bk1"),
        (&format!("/broker?address={master}&q=brokerRole"), "SYNC_MASTER"),
        ("/topics", "transactional"),
        ("/topic?name=plain", "bk1"),
        ("/messages?topic=plain", "tag"),
        ("/groups", "transactional"),
        ("/group?name=plain", "Lag"),
        ("/clients", "@load"),
        ("/dead-letters", "retried"),
        ("/access", "lacks the request"),
    ] {
        let page = client.get(path);
        let text = page.text();
        if !text.contains(expected)
            || ["no response", "invalid response", "unreachable"].iter().any(|it| text.contains(it))
        {
            failures.push(format!("{path}: status {}\n{text:.1500}", page.status));
        }
    }
    failures
}
