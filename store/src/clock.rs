//! The wall clock of the store and the broker. In a debug build, a test can set it.

pub use workers::clock::now_millis;

/// A clock that moves only when a test sets it. It applies to the whole process.
#[cfg(any(debug_assertions, feature = "failpoints"))]
pub mod manual {
    pub use workers::clock::manual::set;
}
