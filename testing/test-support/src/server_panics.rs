//! Fails a test after a panic of a server in the test's own process. Tokio and the workers would only log the panic.

use std::io::Write;
use std::sync::{Once, OnceLock};

/// A panic in these paths is a test's own failure, or redb's report of a corrupt page, which the store handles.
const OTHER_SOURCES: [&str; 3] = ["tests/", "testing/", "/redb-"];

static FIRST_PANIC: OnceLock<String> = OnceLock::new();

/// Aborts the process at the end of the calling test if a server in the process has panicked by then.
pub fn fail_on_server_panic() {
    static HOOK: Once = Once::new();
    thread_local!(static CHECK: CheckAtThreadExit = const { CheckAtThreadExit });
    CHECK.with(|_| ());
    HOOK.call_once(|| {
        let default_hook = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            let file = panic.location().map_or("", |location| location.file());
            if !OTHER_SOURCES.iter().any(|source| file.contains(source)) {
                FIRST_PANIC.get_or_init(|| panic.to_string());
            }
            default_hook(panic);
        }));
    });
}

/// The check runs after the test has dropped its processes, mounts and directories.
struct CheckAtThreadExit;

impl Drop for CheckAtThreadExit {
    fn drop(&mut self) {
        if let Some(panic) = FIRST_PANIC.get() {
            // The test runner would capture the output of `eprintln!`, and lose it in the abort.
            let _ = writeln!(std::io::stderr(), "a server in the test's process {panic}");
            std::process::abort();
        }
    }
}
