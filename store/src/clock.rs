//! The wall clock of the store and the broker. With the feature `failpoints`, a test can set it.

pub use workers::clock::now_millis;

/// A clock that moves only when a test sets it. It applies to the whole process.
#[cfg(feature = "failpoints")]
pub mod manual {
    pub use workers::clock::manual::set;
}
