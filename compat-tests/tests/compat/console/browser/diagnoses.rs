//! The way from the overview to the cause of a lag.

use admin::diagnosis::Cause;

use super::Window;
use crate::console::Console;

/// Checks that one click on the overview shows each group's cause with evidence.
pub(crate) fn check_diagnoses(namesrv: &str, cases: &[(&str, Cause)]) {
    let console = Console::start(namesrv, "");
    let window = Window::open(&console.url);
    for (group, cause) in cases {
        window.visit("/");
        window.script("document.querySelectorAll('details').forEach(fold => fold.open = true)", &[]);
        window.follow(&problem(group, *cause));
        window.assert_text("h1", group);
        let finding = format!(".finding[data-cause='{}']", cause.name());
        window.assert_text(&finding, cause.title());
        assert!(!window.text(&format!("{finding} .evidence li")).is_empty());
    }
    window.visit("/groups");
    for (_, cause) in cases {
        window.wait_for_text(cause.title());
    }
}

/// The selector of a problem on the overview.
pub(super) fn problem(group: &str, cause: Cause) -> String {
    format!("a[data-cause='{}'][href='/group?name={group}']", cause.name())
}
