//! The table of [`MessageStoreConfig`].

use crate::config_keys;
use crate::environment;
use crate::value::{BrokerRole, FlushDiskType, Limit};

/// The unit of keys such as `flushCommitLogLeastPages`. As in Java, it does not depend on the system's page size.
pub const PAGE_BYTES: u64 = 4096;

config_keys! {
/// The message store: paths, files, flushing, cleaning, limits of reads.
pub struct MessageStoreConfig => crate::safe_defaults::derive_for_store {
    "storePathRootDir" store_path_root_dir: String = environment::below_home("store"), static,
        "Directory of the store.", important;
    "storePathCommitLog" store_path_commit_log: Option<String> = None, static,
        "Directory of the commit log, or several separated by commas; `commitlog` in the store by default.", important;
    "storePathDLedgerCommitLog" store_path_d_ledger_commit_log: Option<String> = None, inert,
        "Directory of the DLedger commit log.", important;
    "storePathEpochFile" store_path_epoch_file: Option<String> = None, static,
        "File of the replication epochs; `epochFileCheckpoint` in the store by default.", important;
    "storePathBrokerIdentity" store_path_broker_identity: Option<String> = None, static,
        "File of the broker id that the controller assigned; `brokerIdentity` in the store by default.", important;
    "readOnlyCommitLogStorePaths" read_only_commit_log_store_paths: Option<String> = None, static,
        "Directories that get no new commit log files; applies when storePathCommitLog lists several.";
    "mappedFileSizeCommitLog" mapped_file_size_commit_log: i32 = 1_073_741_824, static,
        "Size of a commit log file, in bytes.";
    "compactionMappedFileSize" compaction_mapped_file_size: i32 = 104_857_600, static,
        "Size of a compacted log file, in bytes.";
    "compactionCqMappedFileSize" compaction_cq_mapped_file_size: i32 = 10_485_760, static,
        "Size of a consume queue file of a compacted log, in bytes.";
    "compactionScheduleInternal" compaction_schedule_internal: i32 = 900_000, dynamic,
        "Compaction interval, in ms.";
    "maxOffsetMapSize" max_offset_map_size: i32 = 104_857_600, dynamic,
        "Memory for the key maps of all compaction threads, in bytes.";
    "compactionThreadNum" compaction_thread_num: i32 = 6, dynamic,
        "Number of compaction threads.";
    "enableCompaction" enable_compaction: bool = true, static,
        "Compact topics with `cleanup.policy=COMPACTION`.";
    "mappedFileSizeTimerLog" mapped_file_size_timer_log: i32 = 104_857_600, static,
        "Size of a timer log file, in bytes.";
    "timerPrecisionMs" timer_precision_ms: i32 = 1000 => timer_precision, static,
        "Tick of the timer wheel, in ms. Rounded down to 100, 200, 500 or 1000.";
    "timerRollWindowSlot" timer_roll_window_slot: i32 = 172_800, static,
        "Number of ticks that the timer wheel looks ahead; later messages are enqueued again.";
    "timerFlushIntervalMs" timer_flush_interval_ms: i32 = 1000, dynamic,
        "Flush interval of the timer's files, in ms.";
    "timerGetMessageThreadNum" timer_get_message_thread_num: i32 = 3, inert,
        "Threads that read due messages.";
    "timerPutMessageThreadNum" timer_put_message_thread_num: i32 = 3, inert,
        "Threads that write due messages.";
    "timerEnableDisruptor" timer_enable_disruptor: bool = false, inert,
        "Unused in Java as well.", fixed;
    "timerEnableCheckMetrics" timer_enable_check_metrics: bool = true, inert,
        "Correct the timer's counters once a day.";
    "timerInterceptDelayLevel" timer_intercept_delay_level: bool = false, inert,
        "Deliver messages with a delay level through the timer.";
    "timerMaxDelaySec" timer_max_delay_sec: i32 = 259_200, dynamic,
        "Maximum delay of a scheduled message, in s.";
    "timerWheelSnapshotFlush" timer_wheel_snapshot_flush: bool = false, static,
        "Write the timer wheel as snapshots.";
    "timerWheelEnable" timer_wheel_enable: bool = true, dynamic,
        "Enable scheduled (timer) messages.";
    "disappearTimeAfterStart" disappear_time_after_start: i32 = -1, inert,
        "Seconds after start during which the broker does not register; -1 registers at once.", important;
    "timerStopEnqueue" timer_stop_enqueue: bool = false, dynamic,
        "Pause enqueuing scheduled messages into the timer wheel.";
    "timerCheckMetricsWhen" timer_check_metrics_when: String = "05".into(), inert,
        "Hour of the day at which the timer's counters are corrected.", fixed;
    "timerSkipUnknownError" timer_skip_unknown_error: bool = false, inert,
        "Skip a message that the timer cannot handle; it always is here, with an error in the log.";
    "timerWarmEnable" timer_warm_enable: bool = false, inert,
        "Read the messages of the next slots ahead.", fixed;
    "timerStopDequeue" timer_stop_dequeue: bool = false, inert,
        "Stop delivering messages from the timer.", fixed;
    "timerEnableRetryUntilSuccess" timer_enable_retry_until_success: bool = false, inert,
        "Retry a failed delivery until it succeeds; it always is here.";
    "timerCongestNumEachSlot" timer_congest_num_each_slot: i32 = i32::MAX, dynamic,
        "Scheduled messages per tick above which sends are throttled.";
    "timerMetricSmallThreshold" timer_metric_small_threshold: i32 = 1_000_000, inert,
        "Distances below which the timer's counters are printed together.";
    "timerProgressLogIntervalMs" timer_progress_log_interval_ms: i32 = 10000, inert,
        "Milliseconds between log lines about the timer's progress.";
    "timerWheelSnapshotIntervalMs" timer_wheel_snapshot_interval_ms: i32 = 10000, dynamic,
        "Snapshot interval of the timer wheel, in ms.";
    "commitLogRecoverMaxNum" commit_log_recover_max_num: i32 = 10, inert,
        "Newest commit log files that recovery with RocksDB looks at.";
    "timerRocksDBEnable" timer_rocks_db_enable: bool = false, inert,
        "Keep scheduled messages in RocksDB.";
    "timerRocksDBStopScan" timer_rocks_db_stop_scan: bool = false, inert,
        "Stop delivering scheduled messages from RocksDB.";
    "timerRocksDBPrecisionMs" timer_rocks_db_precision_ms: i64 = 1000, inert,
        "Milliseconds of precision of scheduled messages in RocksDB.";
    "timerRocksDBRollMaxTps" timer_rocks_db_roll_max_tps: f64 = 8000.0, inert,
        "Far messages moved on a second.";
    "timerRocksDBTimeExpiredMaxTps" timer_rocks_db_time_expired_max_tps: f64 = 200000.0, inert,
        "Due messages read a second.";
    "timerRocksDBRollIntervalHours" timer_rocks_db_roll_interval_hours: i32 = 1, inert,
        "Hours between moves of far messages.";
    "timerRocksDBRollRangeHours" timer_rocks_db_roll_range_hours: i32 = 2, inert,
        "Hours that one such move covers.";
    "timerRecallToTimeWheelEnable" timer_recall_to_time_wheel_enable: bool = true, inert,
        "Take recalled messages out of the timer wheel.";
    "timerRecallToTimelineEnable" timer_recall_to_timeline_enable: bool = true, inert,
        "Take recalled messages out of RocksDB.";
    "timerReputServiceCorePoolSize" timer_reput_service_core_pool_size: i32 = 6, inert,
        "Least threads that deliver scheduled messages from RocksDB.";
    "timerReputServiceMaxPoolSize" timer_reput_service_max_pool_size: i32 = 6, inert,
        "Most threads that deliver scheduled messages from RocksDB.";
    "timerReputServiceQueueCapacity" timer_reput_service_queue_capacity: i32 = 10000, inert,
        "Deliveries of scheduled messages from RocksDB that may wait.";
    "transRocksDBEnable" trans_rocks_db_enable: bool = false, inert,
        "Keep open transactions in RocksDB.";
    "transWriteOriginTransHalfEnable" trans_write_origin_trans_half_enable: bool = true, inert,
        "Also keep open transactions in their topic.";
    "indexRocksDBEnable" index_rocks_db_enable: bool = false, inert,
        "Keep the index of keys in RocksDB.";
    "maxRocksDBIndexQueryDays" max_rocks_db_index_query_days: i32 = 7, inert,
        "Days that a query of that index may cover.";
    "indexFileWriteEnable" index_file_write_enable: bool = true, dynamic,
        "Add the keys of new messages to the index. With false, existing index files stay searchable.";
    "indexFileReadEnable" index_file_read_enable: bool = true, inert,
        "Serve queries from the index files.";
    "storeType" store_type: String = "default".into(), inert,
        "Form of the consume queues: `default` is files, `defaultRocksDB` is RocksDB.", important;
    "iteratorWhenUseRocksdbConsumeQueue" iterator_when_use_rocksdb_consume_queue: bool = true, inert,
        "Read consume queues in RocksDB with an iterator.";
    "mappedFileSizeConsumeQueue" mapped_file_size_consume_queue: i32 = 6_000_000, static,
        "Size of a consume queue file, in bytes. Rounded up to whole entries of 20 bytes.";
    "enableConsumeQueueExt" enable_consume_queue_ext: bool = false, static,
        "Keep the tags and filter bits of each message in an extension file.";
    "mappedFileSizeConsumeQueueExt" mapped_file_size_consume_queue_ext: i32 = 50_331_648, static,
        "Size of a consume queue extension file, in bytes.";
    "mapperFileSizeBatchConsumeQueue" mapper_file_size_batch_consume_queue: i32 = 13_800_000, static,
        "Size of a batch consume queue file, in bytes.";
    "bitMapLengthConsumeQueueExt" bit_map_length_consume_queue_ext: i32 = 64, inert,
        "Bits of the filter bit map of a message.";
    "flushIntervalCommitLog" flush_interval_commit_log: i32 = 500, dynamic,
        "Flush (fsync) interval of the commit log with ASYNC_FLUSH, in ms.", important;
    "commitIntervalCommitLog" commit_interval_commit_log: i32 = 200, dynamic,
        "Interval for writing the transient store pool to the commit log, in ms.", important;
    "maxRecoveryCommitlogFiles" max_recovery_commitlog_files: i32 = 30, inert,
        "Files that accelerated recovery looks at.";
    "diskSpaceWarningLevelRatio" disk_space_warning_level_ratio: i32 = 90, dynamic,
        "Disk usage above which sends are rejected, in %. From 35 to 90.";
    "diskSpaceCleanForciblyRatio" disk_space_clean_forcibly_ratio: i32 = 85, dynamic,
        "Disk usage above which files that no group needs are deleted before they expire, in %. From 30 to 85.";
    "useReentrantLockWhenPutMessage" use_reentrant_lock_when_put_message: bool = true, inert,
        "Use a lock rather than spin for the append.";
    "flushCommitLogTimed" flush_commit_log_timed: bool = true, inert,
        "Flush the commit log by time only, not when messages arrive.", important;
    "flushIntervalConsumeQueue" flush_interval_consume_queue: i32 = 1000, dynamic,
        "Flush interval of the consume queues, in ms.";
    "cleanResourceInterval" clean_resource_interval: i32 = 10000, static,
        "Interval of retention and disk usage checks, in ms.";
    "deleteCommitLogFilesInterval" delete_commit_log_files_interval: i32 = 100, dynamic,
        "Pause between the deletions of two commit log files, in ms.";
    "deleteConsumeQueueFilesInterval" delete_consume_queue_files_interval: i32 = 100, dynamic,
        "Pause between the deletions of two consume queue files, in ms.";
    "destroyMapedFileIntervalForcibly" destroy_maped_file_interval_forcibly: i32 = 120_000, inert,
        "Milliseconds after which a file in use is deleted anyway.";
    "redeleteHangedFileInterval" redelete_hanged_file_interval: i32 = 120_000, inert,
        "Milliseconds between attempts to delete a file in use.";
    "deleteWhen" delete_when: String = "04".into(), dynamic,
        "Hours of the day at which expired files are deleted, such as 04, separated by semicolons.", important;
    "diskMaxUsedSpaceRatio" disk_max_used_space_ratio: i32 = 75, dynamic,
        "Disk usage above which expired files are deleted at any hour, in %. From 10 to 95.";
    "fileReservedTime" file_reserved_time: i32 = 72, dynamic,
        "Retention: time for which a commit log file is kept after its last write, in hours. Unless it is stated, unread messages stay longer.", important;
    "deleteFileBatchMax" delete_file_batch_max: i32 = 10, dynamic,
        "Maximum commit log files deleted per retention check.", important;
    "putMsgIndexHightWater" put_msg_index_hight_water: i32 = 600_000, inert,
        "Dispatched messages that may wait for a consume queue.";
    "maxMessageSize" max_message_size: i32 = 4_194_304, dynamic,
        "Maximum size of a message body, in bytes.";
    "maxFilterMessageSize" max_filter_message_size: i32 = 16000, dynamic,
        "Maximum consume queue data that a filtered pull scans, in bytes.";
    "checkCRCOnRecover" check_crc_on_recover: bool = true, static,
        "Verify the checksum of each record during recovery.";
    "checkCommitLogOffsetOnRecover" check_commit_log_offset_on_recover: bool = false, inert,
        "Check that each record carries its own offset while recovering.";
    "flushCommitLogLeastPages" flush_commit_log_least_pages: i32 = 0, dynamic,
        "Minimum dirty data for a periodic flush of the commit log, in 4 KiB pages.";
    "commitCommitLogLeastPages" commit_commit_log_least_pages: i32 = 4, dynamic,
        "Minimum data for a write of the transient store pool, in 4 KiB pages.";
    "flushLeastPagesWhenWarmMapedFile" flush_least_pages_when_warm_maped_file: i32 = 4096, inert,
        "Pages of 4 KiB after which warming a file flushes.";
    "flushConsumeQueueLeastPages" flush_consume_queue_least_pages: i32 = 2, dynamic,
        "Minimum dirty data for a periodic flush of a consume queue, in 4 KiB pages.";
    "flushCommitLogThoroughInterval" flush_commit_log_thorough_interval: i32 = 10000, dynamic,
        "Interval at which the commit log is flushed regardless of that minimum, in ms.";
    "commitCommitLogThoroughInterval" commit_commit_log_thorough_interval: i32 = 200, dynamic,
        "Interval at which the transient store pool is written regardless of that minimum, in ms.";
    "flushConsumeQueueThoroughInterval" flush_consume_queue_thorough_interval: i32 = 60000, dynamic,
        "Interval at which all consume queues and the checkpoint are flushed, in ms.";
    "maxTransferBytesOnMessageInMemory" max_transfer_bytes_on_message_in_memory: Limit = Limit::Unset(262_144), dynamic,
        "Maximum size of a pull response for recent messages, in bytes. 1 MiB for large pulls unless set.", important;
    "maxTransferCountOnMessageInMemory" max_transfer_count_on_message_in_memory: Limit = Limit::Unset(32), dynamic,
        "Maximum messages in a pull response for recent messages. 1,024 unless set.", important;
    "maxTransferBytesOnMessageInDisk" max_transfer_bytes_on_message_in_disk: Limit = Limit::Unset(65536), dynamic,
        "Maximum size of a pull response for old messages, in bytes. As for recent ones unless set.", important;
    "maxTransferCountOnMessageInDisk" max_transfer_count_on_message_in_disk: Limit = Limit::Unset(8), dynamic,
        "Maximum messages in a pull response for old messages. As for recent ones unless set.", important;
    "accessMessageInMemoryMaxRatio" access_message_in_memory_max_ratio: i32 = 40, dynamic,
        "Share of the memory that is assumed to cache the end of the commit log, in %.", important;
    "messageIndexEnable" message_index_enable: bool = true, static,
        "Index messages by key.", important;
    "maxHashSlotNum" max_hash_slot_num: i32 = 5_000_000, static,
        "Hash slots per index file.";
    "maxIndexNum" max_index_num: i32 = 20_000_000, static,
        "Entries per index file.";
    "maxMsgsNumBatch" max_msgs_num_batch: i32 = 64, dynamic,
        "Maximum messages that a query by key returns.";
    "messageIndexSafe" message_index_safe: bool = false, static,
        "Start recovery no later than the checkpoint of the index.", important;
    "haListenPort" ha_listen_port: i32 = 10912 => not_negative, static,
        "Replication port; 0 means listenPort + 1.";
    "haSendHeartbeatInterval" ha_send_heartbeat_interval: i32 = 5000, dynamic,
        "Heartbeat interval of replication connections, in ms.";
    "haHousekeepingInterval" ha_housekeeping_interval: i32 = 20000, dynamic,
        "Idle timeout of replication connections, in ms.";
    "haTransferBatchSize" ha_transfer_batch_size: i32 = 32768, dynamic,
        "Maximum size of one transfer to a slave, in bytes.";
    "haMasterAddress" ha_master_address: Option<String> = None, static,
        "On a slave: the master's replication address; found through the name servers by default.", important, trust;
    "haMaxGapNotInSync" ha_max_gap_not_in_sync: i32 = 268_435_456, dynamic,
        "Replication lag up to which a slave is in sync, in bytes.";
    "brokerRole" broker_role: BrokerRole = BrokerRole::AsyncMaster, dynamic,
        "Replication role. A change between master and slave needs a restart.", important;
    "flushDiskType" flush_disk_type: FlushDiskType = FlushDiskType::Sync, static,
        "SYNC_FLUSH acknowledges a send after the fsync, ASYNC_FLUSH before it.", important;
    "syncFlushTimeout" sync_flush_timeout: i32 = 5000, dynamic,
        "Timeout for the fsync of a send with SYNC_FLUSH, in ms.";
    "putMessageTimeout" put_message_timeout: i32 = 8000, inert,
        "Milliseconds that a send waits for flush and replicas together.";
    "slaveTimeout" slave_timeout: i32 = 3000, dynamic,
        "Timeout for the replication of a send, in ms.";
    "messageDelayLevel" message_delay_level: String = "1s 5s 10s 30s 1m 2m 3m 4m 5m 6m 7m 8m 9m 10m 20m 30m 1h 2h".into(), static,
        "Delays of the levels 1, 2, 3 and so on, as numbers with s, m, h or d.";
    "flushDelayOffsetInterval" flush_delay_offset_interval: i64 = 10000, static,
        "Interval for saving the delivery progress of the delay levels, in ms.";
    "cleanFileForciblyEnable" clean_file_forcibly_enable: bool = false, dynamic,
        "Above diskSpaceCleanForciblyRatio, true also deletes unread messages, and a stated false deletes nothing early.", important;
    "warmMapedFileEnable" warm_maped_file_enable: bool = false, inert,
        "Write and lock the pages of a new file in advance.";
    "offsetCheckInSlave" offset_check_in_slave: bool = false, dynamic,
        "Correct out-of-range offsets on a slave as well.";
    "debugLockEnable" debug_lock_enable: bool = false, inert,
        "Log waits for the append lock.";
    "duplicationEnable" duplication_enable: bool = false, inert,
        "Replicate by a second dispatch of the log; unused.";
    "diskFallRecorded" disk_fall_recorded: bool = true, inert,
        "Measure how far consumers are behind, in bytes.";
    "osPageCacheBusyTimeOutMills" os_page_cache_busy_time_out_mills: i64 = 1000, dynamic,
        "Append timeout after which sends get SYSTEM_BUSY, in ms.";
    "defaultQueryMaxNum" default_query_max_num: i32 = 32, dynamic,
        "Maximum messages that a query by unique key returns.";
    "transientStorePoolEnable" transient_store_pool_enable: bool = false, static,
        "Buffer messages before they reach the page cache. A crash loses the buffered ones.", important;
    "transientStorePoolSize" transient_store_pool_size: i32 = 5, static,
        "Buffers of the transient store pool, of at most 16 MiB each.";
    "fastFailIfNoBufferInStorePool" fast_fail_if_no_buffer_in_store_pool: bool = false, dynamic,
        "Reject messages while the transient store pool is exhausted, rather than write them directly.";
    "writeWithoutMmap" write_without_mmap: bool = false, inert,
        "Write files by system calls rather than through a map.", important;
    "enableDLegerCommitLog" enable_d_leger_commit_log: bool = false, inert,
        "Replicate the commit log with DLedger.";
    "dLegerGroup" d_leger_group: Option<String> = None, inert,
        "Name of the DLedger group.";
    "dLegerPeers" d_leger_peers: Option<String> = None, inert,
        "Members of the DLedger group.";
    "dLegerSelfId" d_leger_self_id: Option<String> = None, inert,
        "Own id in the DLedger group.";
    "preferredLeaderId" preferred_leader_id: Option<String> = None, inert,
        "Id of the preferred DLedger leader.";
    "enableBatchPush" enable_batch_push: bool = false, inert,
        "Let DLedger replicate in batches.";
    "enableScheduleMessageStats" enable_schedule_message_stats: bool = true, dynamic,
        "Keep statistics of delayed messages.";
    "enableLmq" enable_lmq: bool = false, static,
        "Enable LMQs (light message queues).";
    "enableMultiDispatch" enable_multi_dispatch: bool = false, static,
        "Dispatch a message to the LMQs that it names.";
    "maxLmqConsumeQueueNum" max_lmq_consume_queue_num: i32 = 20000, dynamic,
        "Maximum number of LMQs with enableLmqQuota. A value above 10,000,000 also raises the limit for lite topics.";
    "enableLmqQuota" enable_lmq_quota: bool = false, dynamic,
        "Apply maxLmqConsumeQueueNum.";
    "enableScheduleAsyncDeliver" enable_schedule_async_deliver: bool = false, inert,
        "Deliver delayed messages without waiting for each.";
    "scheduleAsyncDeliverMaxPendingLimit" schedule_async_deliver_max_pending_limit: i32 = 2000, inert,
        "Such deliveries in flight per level.";
    "scheduleAsyncDeliverMaxResendNum2Blocked" schedule_async_deliver_max_resend_num2_blocked: i32 = 3, inert,
        "Failed deliveries after which a level waits.";
    "maxBatchDeleteFilesNum" max_batch_delete_files_num: i32 = 50, inert,
        "Maximum files that a request to delete expired files removes.";
    "dispatchCqThreads" dispatch_cq_threads: i32 = 10, inert,
        "Threads that write consume queues.";
    "dispatchCqCacheNum" dispatch_cq_cache_num: i32 = 4096, inert,
        "Capacity of each dispatch thread's queue, in messages.";
    "enableAsyncReput" enable_async_reput: bool = true, inert,
        "Dispatch the log in a separate thread.";
    "recheckReputOffsetFromCq" recheck_reput_offset_from_cq: bool = false, inert,
        "Compute the dispatch offset again from the consume queues at startup.";
    "maxTopicLength" max_topic_length: i32 = 127, inert,
        "Longest topic name; Java no longer uses it.";
    "autoMessageVersionOnTopicLen" auto_message_version_on_topic_len: bool = true, static,
        "Write records of version 2 for topic names of more than 127 bytes.";
    "enableRunningFlagsInFlush" enable_running_flags_in_flush: bool = false, inert,
        "Reject messages after a failed flush.", important;
    "enabledAppendPropCRC" enabled_append_prop_crc: bool = false, static,
        "Add a checksum over the whole record to its properties. Unless this key is stated, each record has one that no response contains.";
    "forceVerifyPropCRC" force_verify_prop_crc: bool = false, static,
        "During recovery, also verify the checksum of the properties. A record that was stored without one stays.";
    "travelCqFileNumWhenGetMessage" travel_cq_file_num_when_get_message: i32 = 1, dynamic,
        "Maximum consume queue files that one filtered pull reads.";
    "correctLogicMinOffsetSleepInterval" correct_logic_min_offset_sleep_interval: i32 = 1, inert,
        "Milliseconds between two queues when their minimum offsets are corrected.";
    "correctLogicMinOffsetForceInterval" correct_logic_min_offset_force_interval: i32 = 300_000, inert,
        "Milliseconds between forced corrections of minimum offsets.";
    "mappedFileSwapEnable" mapped_file_swap_enable: bool = true, inert,
        "Map old files again so that their pages can be freed.";
    "commitLogForceSwapMapInterval" commit_log_force_swap_map_interval: i64 = 43_200_000, inert,
        "Milliseconds after which a commit log file is mapped again in any case.";
    "commitLogSwapMapInterval" commit_log_swap_map_interval: i64 = 3_600_000, inert,
        "Milliseconds without access after which a commit log file is mapped again.";
    "commitLogSwapMapReserveFileNum" commit_log_swap_map_reserve_file_num: i32 = 100, inert,
        "Newest commit log files that keep their mapping.";
    "logicQueueForceSwapMapInterval" logic_queue_force_swap_map_interval: i64 = 43_200_000, inert,
        "Milliseconds after which a consume queue file is mapped again in any case.";
    "logicQueueSwapMapInterval" logic_queue_swap_map_interval: i64 = 3_600_000, inert,
        "Milliseconds without access after which a consume queue file is mapped again.";
    "cleanSwapedMapInterval" clean_swaped_map_interval: i64 = 300_000, inert,
        "Milliseconds until the old mapping of such a file is released.";
    "logicQueueSwapMapReserveFileNum" logic_queue_swap_map_reserve_file_num: i32 = 20, inert,
        "Newest consume queue files that keep their mapping.";
    "searchBcqByCacheEnable" search_bcq_by_cache_enable: bool = true, inert,
        "Cache the results of searches in batch consume queues.";
    "dispatchFromSenderThread" dispatch_from_sender_thread: bool = false, inert,
        "Dispatch a message in the thread that stored it.", important;
    "wakeCommitWhenPutMessage" wake_commit_when_put_message: bool = true, inert,
        "Write the off-heap buffer when a message arrives.", important;
    "wakeFlushWhenPutMessage" wake_flush_when_put_message: bool = false, inert,
        "Flush when a message arrives.", important;
    "enableCleanExpiredOffset" enable_clean_expired_offset: bool = false, inert,
        "Correct group offsets below the oldest message.", important;
    "maxAsyncPutMessageRequests" max_async_put_message_requests: i32 = 5000, inert,
        "Sends in flight above which more get SYSTEM_BUSY.";
    "pullBatchMaxMessageCount" pull_batch_max_message_count: i32 = 160, inert,
        "Messages that one pull of a batch consume queue returns.";
    "totalReplicas" total_replicas: i32 = 1, static,
        "Size of the replica group, including the master.", important;
    "inSyncReplicas" in_sync_replicas: i32 = 1, dynamic,
        "Required acknowledgements with SYNC_MASTER, including the master. Unless it is stated, a send waits for one slave while one is in sync.", important;
    "minInSyncReplicas" min_in_sync_replicas: i32 = 1, dynamic,
        "Minimum in-sync replicas, including the master; with fewer, sends are rejected.", important;
    "allAckInSyncStateSet" all_ack_in_sync_state_set: bool = true, dynamic,
        "In controller mode, require acknowledgements from all in-sync replicas (SyncStateSet).", important;
    "enableAutoInSyncReplicas" enable_auto_in_sync_replicas: bool = false, dynamic,
        "Require fewer acknowledgements while replicas are unavailable, down to minInSyncReplicas.", important;
    "haFlowControlEnable" ha_flow_control_enable: bool = false, dynamic,
        "Throttle replication to maxHaTransferByteInSecond.", important;
    "maxHaTransferByteInSecond" max_ha_transfer_byte_in_second: i64 = 104_857_600, dynamic,
        "Maximum replication throughput to one slave, in bytes/s.";
    "haMaxTimeSlaveNotCatchup" ha_max_time_slave_not_catchup: i64 = 15000, dynamic,
        "Time without catching up after which a slave leaves the SyncStateSet, in ms. Unless it is stated, a slave that pauses sends leaves within 5 s.";
    "syncMasterFlushOffsetWhenStartup" sync_master_flush_offset_when_startup: bool = false, dynamic,
        "Adopt the master's flushed offset at the startup of a slave.";
    "maxChecksumRange" max_checksum_range: i64 = 1_073_741_824, inert,
        "Bytes that are compared when a slave joins; unused.";
    "replicasPerDiskPartition" replicas_per_disk_partition: i32 = 1, dynamic,
        "Number of brokers that share a disk.";
    "logicalDiskSpaceCleanForciblyThreshold" logical_disk_space_clean_forcibly_threshold: f64 = 0.8, dynamic,
        "With a shared disk: usage of this broker's share, from 0 to 1, above which files are deleted early.";
    "maxSlaveResendLength" max_slave_resend_length: i64 = 268_435_456, inert,
        "Maximum bytes that a slave may be behind to be synchronized; unused.";
    "syncFromLastFile" sync_from_last_file: bool = false, dynamic,
        "Start an empty slave at the master's newest commit log file.";
    "asyncLearner" async_learner: bool = false, dynamic,
        "In controller mode, replicate without joining the SyncStateSet.";
    "maxConsumeQueueScan" max_consume_queue_scan: i32 = 20000, dynamic,
        "Maximum entries sampled per queue for the consumer lag of a group with a filter.";
    "sampleCountThreshold" sample_count_threshold: i32 = 5000, dynamic,
        "Number of matches at which that sample ends.";
    "coldDataFlowControlEnable" cold_data_flow_control_enable: bool = false, dynamic,
        "Throttle cold reads.";
    "coldDataScanEnable" cold_data_scan_enable: bool = false, inert,
        "Check which pages of the log are in memory.";
    "dataReadAheadEnable" data_read_ahead_enable: bool = true, dynamic,
        "Let the kernel read ahead in the commit log.";
    "timerColdDataCheckIntervalMs" timer_cold_data_check_interval_ms: i32 = 60000, inert,
        "Milliseconds between checks which pages are in memory.";
    "sampleSteps" sample_steps: i32 = 32, inert,
        "Pages that such a check skips.";
    "accessMessageInMemoryHotRatio" access_message_in_memory_hot_ratio: i32 = 26, dynamic,
        "Distance from the end of the commit log beyond which a read is cold, as a share of the memory, in %.";
    "enableBuildConsumeQueueConcurrently" enable_build_consume_queue_concurrently: bool = false, inert,
        "Build consume queues in several threads.";
    "batchDispatchRequestThreadPoolNums" batch_dispatch_request_thread_pool_nums: i32 = 16, inert,
        "Threads that build them.";
    "cleanRocksDBDirtyCQIntervalMin" clean_rocks_db_dirty_cq_interval_min: i64 = 60, inert,
        "Minutes between removals of dead consume queue entries from RocksDB.";
    "statRocksDBCQIntervalSec" stat_rocks_dbcq_interval_sec: i64 = 10, inert,
        "Seconds between log lines about RocksDB.";
    "memTableFlushIntervalMs" mem_table_flush_interval_ms: i64 = 3_600_000, inert,
        "Milliseconds between flushes of RocksDB's memory tables.";
    "realTimePersistRocksDBConfig" real_time_persist_rocks_db_config: bool = true, inert,
        "Write configuration in RocksDB at each change.";
    "enableRocksDBLog" enable_rocks_db_log: bool = false, inert,
        "Keep RocksDB's own log.";
    "topicQueueLockNum" topic_queue_lock_num: i32 = 32, inert,
        "Number of locks that the queues share.";
    "readUnCommitted" read_un_committed: bool = false, dynamic,
        "In controller mode, let consumers read messages before they are replicated.";
    "putConsumeQueueDataByFileChannel" put_consume_queue_data_by_file_channel: bool = true, inert,
        "Write consume queues by system calls.";
    "rocksdbCQDoubleWriteEnable" rocksdb_cq_double_write_enable: bool = false, inert,
        "Write consume queues to files and to RocksDB.";
    "combineCQLoadingCQTypes" combine_cq_loading_cq_types: String = "default;defaultRocksDB".into(), inert,
        "Types of consume queues to load, separated by semicolons.";
    "combineCQPreferCQType" combine_cq_prefer_cq_type: String = "default".into(), inert,
        "Type of consume queue that is read.";
    "combineAssignOffsetCQType" combine_assign_offset_cq_type: String = "default".into(), inert,
        "Type of consume queue that assigns offsets.";
    "combineCQEnableCheckSelf" combine_cq_enable_check_self: bool = false, inert,
        "Compare the types of consume queues at startup.";
    "combineCQMaxExtraSearchCommitLogFiles" combine_cq_max_extra_search_commit_log_files: i32 = 3, inert,
        "Additional commit log files that this comparison reads.";
    "combineCQUseRocksdbForLmq" combine_cq_use_rocksdb_for_lmq: bool = false, inert,
        "Keep light message queues in RocksDB.";
    "bottomMostCompressionTypeForConsumeQueueStore" bottom_most_compression_type_for_consume_queue_store: String = "zstd".into(), inert,
        "Compression of the oldest data in RocksDB.";
    "rocksdbCompressionType" rocksdb_compression_type: String = "lz4".into(), inert,
        "Compression of other data in RocksDB.";
    "rocksdbFlushWalFrequency" rocksdb_flush_wal_frequency: i32 = 1024, inert,
        "Writes after which RocksDB's log is flushed.";
    "rocksdbWalFileRollingThreshold" rocksdb_wal_file_rolling_threshold: i64 = 1_073_741_824, inert,
        "Bytes after which RocksDB's log is rolled.";
    "enableAcceleratedRecovery" enable_accelerated_recovery: bool = false, inert,
        "Recover from the flushed offset; safe only after SYNC_FLUSH.";
    "sharedByteBufferNum" shared_byte_buffer_num: i32 = 16, inert,
        "Buffers shared by writers without a map.";
    "useSeparateStorePathForRocksdbCQ" use_separate_store_path_for_rocksdb_cq: bool = false, inert,
        "Keep consume queues in RocksDB in a separate directory.";
    "spinLockCollisionRetreatOptimalDegree" spin_lock_collision_retreat_optimal_degree: i32 = 1000, inert,
        "Spins before the append lock yields.";
    "useABSLock" use_abs_lock: bool = false, inert,
        "Let the append lock choose between spinning and waiting.";
    "enableLogConsumeQueueRepeatedlyBuildWhenRecover" enable_log_consume_queue_repeatedly_build_when_recover: bool = false, inert,
        "Log consume queue entries that recovery meets again.", fixed;
    "appendTopicForTimerDeleteKey" append_topic_for_timer_delete_key: bool = false, dynamic,
        "Write the topic into the key by which a recall finds a scheduled message. Both forms are read.";
}}

/// The HA port: anything below 0 counts as 0, which stands for the port next to `listenPort`.
fn not_negative(port: i32) -> i32 {
    port.max(0)
}

/// The timer's precision: rounded down to one of the steps that Java knows.
pub(crate) fn timer_precision(milliseconds: i32) -> i32 {
    match milliseconds {
        ..200 => 100,
        200..500 => 200,
        500..1000 => 500,
        1000.. => 1000,
    }
}
