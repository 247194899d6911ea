//! The rows of the table.

use super::SafeDefault;
use crate::{BrokerRole, BrokerSetup, Config, FlushDiskType};

/// Each default of a broker that differs from Java's, in its value or in its meaning.
pub const TABLE: &[SafeDefault] = &[
    SafeDefault {
        key: "flushDiskType",
        java_default: "ASYNC_FLUSH",
        restoring_value: "ASYNC_FLUSH",
        meaning: "A send waits for the fsync, so one thread sends at most one message for each fsync.",
        risk: "A power loss loses the newest acknowledged messages.",
        is_unsafe: |value| value == "ASYNC_FLUSH",
        is_relevant: |setup| !setup.store.transient_store_pool_enable || setup.store.is_stated("flushDiskType"),
    },
    SafeDefault {
        key: "flushCommitLogLeastPages",
        java_default: "4",
        restoring_value: "4",
        meaning: "With ASYNC_FLUSH, even a single message is flushed within flushIntervalCommitLog.",
        risk: "On a quiet broker, messages stay unflushed for flushCommitLogThoroughInterval.",
        is_unsafe: |value| value.parse().is_ok_and(|pages: i32| pages > 0),
        is_relevant: |setup| setup.store.flush_disk_type == FlushDiskType::Async,
    },
    SafeDefault {
        key: "cleanFileForciblyEnable",
        java_default: "true",
        restoring_value: "true",
        meaning: "Above 85 % disk usage the broker deletes only files that no consumer group needs, and at 90 % it \
                  rejects sends.",
        risk: "A nearly full disk deletes unread messages.",
        is_unsafe: |value| value == "true",
        is_relevant: |_| true,
    },
    SafeDefault {
        key: "fileReservedTime",
        java_default: "72",
        restoring_value: "72",
        meaning: "An expired file with unread messages stays while disk usage is at most diskMaxUsedSpaceRatio.",
        risk: "Messages are deleted at that age, even if they are unread.",
        is_unsafe: |_| true,
        is_relevant: |_| true,
    },
    SafeDefault {
        key: "allAckInSyncStateSet",
        java_default: "false",
        restoring_value: "false",
        meaning: "In controller mode without a stated inSyncReplicas, a send waits for all in-sync replicas.",
        risk: "A failover can lose acknowledged messages.",
        is_unsafe: |value| value == "false",
        is_relevant: |setup| {
            let has_own_rule =
                setup.store.is_stated("inSyncReplicas") && !setup.store.is_stated("allAckInSyncStateSet");
            setup.broker.enable_controller_mode && !has_own_rule
        },
    },
    SafeDefault {
        key: "inSyncReplicas",
        java_default: "1",
        restoring_value: "1",
        meaning: "A master without a stated brokerRole=ASYNC_MASTER waits for one slave while one is in sync.",
        risk: "The master acknowledges messages that no replica has.",
        is_unsafe: |value| value.parse().is_ok_and(|replicas: i32| replicas < 2),
        is_relevant: |setup| setup.store.in_sync_replicas < 2 && counts_acknowledgements(setup),
    },
    SafeDefault {
        key: "syncFromLastFile",
        java_default: "false",
        restoring_value: "true",
        meaning: "Without controllers, a new slave copies the whole commit log.",
        risk: "A new slave lacks the messages before the master's newest file.",
        is_unsafe: |value| value == "true",
        is_relevant: |setup| {
            let is_fixed_slave = setup.store.broker_role == BrokerRole::Slave && !setup.broker.enable_controller_mode;
            (is_fixed_slave || setup.store.sync_from_last_file) && setup.shadow().is_none()
        },
    },
    SafeDefault {
        key: "transactionCheckMax",
        java_default: "15",
        restoring_value: "15",
        meaning: "Only transaction checks that were sent to a producer count.",
        risk: "A transaction is abandoned while its producers are down.",
        is_unsafe: |_| true,
        is_relevant: |_| true,
    },
    SafeDefault {
        key: "enabledAppendPropCRC",
        java_default: "false",
        restoring_value: "false",
        meaning: "Each record has a checksum of its properties, which no response contains.",
        risk: "A corrupt property is delivered.",
        is_unsafe: |value| value == "false",
        is_relevant: |_| true,
    },
];

/// Whether `inSyncReplicas` decides when a send is acknowledged.
fn counts_acknowledgements(setup: &BrokerSetup) -> bool {
    match setup.broker.enable_controller_mode {
        true => !setup.store.all_ack_in_sync_state_set && setup.store.is_stated("inSyncReplicas"),
        false => match setup.store.broker_role {
            BrokerRole::SyncMaster => true,
            BrokerRole::AsyncMaster => !setup.store.is_stated("brokerRole"),
            BrokerRole::Slave => false,
        },
    }
}
