//! Tests of a whole store. One program holds all of them, so that it links only once. Each file is a module.
//! Tests that change the state of the process have their own programs.

#[path = "../compaction_support/mod.rs"]
mod compaction_support;
#[path = "../faults_support/mod.rs"]
mod faults_support;
mod golden_support;
#[path = "../load_support/mod.rs"]
mod load_support;

mod backup;
mod backup_corrupt;
mod clean;
mod closed_by_java;
mod compaction;
mod corruption;
mod dledger;
mod faults;
mod faults_random;
mod golden;
mod java_records;
mod layers;
mod log_dirs;
mod missing_files;
mod names;
mod odd_contents;
mod open_store;
mod queue_ext;
mod queue_kinds;
mod recovery;
mod recovery_repeats;
mod store_pool;
mod torn_entries;
