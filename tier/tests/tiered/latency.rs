//! Readers of a bucket with S3's latency. The tests count requests and bytes, and print their throughput.

use std::ops::Range;
use std::time::{Duration, Instant};

use store::queue::Bound;
use store::{All, ReadError, ReadRequest, ReadResult};
use test_support::{LIMIT, by_level, wait_for};
use tier::failpoint::{Fault, Latency};

use crate::rig::{Rig, START_TIME, own_clock};

/// Returns a store whose topic `T` has only remote messages of 1 KiB, and whose cache is empty.
fn evicted(queues: i32, messages: i64, cache_bytes: u64, latency: &Latency) -> Rig {
    let files = "mappedFileSizeCommitLog=4194304 mappedFileSizeConsumeQueue=200000";
    let (rig, body) = (Rig::with_keys(&format!("{files} tieredStoreCacheSize={cache_bytes}")), "x".repeat(1024));
    for number in 0..messages {
        store::clock::manual::set(START_TIME + number);
        (0..queues).for_each(|id| _ = rig.send("T", id, "", &body));
    }
    cold(rig.serve(), latency)
}

fn cold(rig: Rig, latency: &Latency) -> Rig {
    rig.evict();
    latency.inject(rig.dir.path()).unwrap();
    let rig = rig.restart(|_| {});
    wait_for("the catalog", || rig.store.queues_of("T").iter().all(|queue| queue.knows_remote_min()));
    rig
}

fn pull(rig: &Rig, id: i32, offsets: &Range<i64>) -> Result<ReadResult, ReadError> {
    let max_messages = (offsets.end - offsets.start).min(32) as i32;
    let (request, mut read) =
        (ReadRequest { offset: offsets.start, max_messages, max_bytes: i32::MAX }, ReadResult::default());
    rig.store.read_queue(&rig.store.queue("T", id).unwrap(), &request, &All, &mut read).map(|()| read)
}

struct Replay {
    gets: u64,
    /// The downloaded bytes for each delivered one.
    amplification: f64,
    peak_cache_bytes: u64,
}

/// Lets a reader consume each range of a queue, `concurrency` of them at a time, with `work` after each pull.
fn replay(rig: &Rig, mut readers: Vec<(i32, Range<i64>)>, concurrency: usize, work: Duration) -> Replay {
    let (began, gets, downloaded) = (Instant::now(), rig.gets(), rig.tier.status().downloaded_bytes);
    let (mut messages, mut bytes, mut peak_cache_bytes, mut progress_at) = (0, 0, 0, began);
    while !readers.is_empty() {
        let reads =
            rig.store.map_with_downloads(readers.iter().take(concurrency), |(id, offsets)| pull(rig, *id, offsets));
        for ((_, offsets), read) in readers.iter_mut().zip(reads) {
            let Ok(read) = read else { continue };
            assert!(read.offsets.iter().copied().eq(offsets.start..read.next_offset));
            (messages, bytes) = (messages + read.offsets.len(), bytes + read.bytes);
            (offsets.start, progress_at) = (read.next_offset, Instant::now());
        }
        assert!(progress_at.elapsed() < LIMIT, "no reader has got a message");
        readers.retain(|(_, offsets)| !offsets.is_empty());
        peak_cache_bytes = peak_cache_bytes.max(rig.tier.status().cache_bytes);
        std::thread::sleep(work);
    }
    let (seconds, gets) = (began.elapsed().as_secs_f64(), rig.gets() - gets);
    let amplification = (rig.tier.status().downloaded_bytes - downloaded) as f64 / bytes as f64;
    let (rate, megabytes) = (messages as f64 / seconds, bytes as f64 / seconds / 1e6);
    println!("{messages} messages, {rate:.0}/s, {megabytes:.2} MB/s, {gets} GETs, amplification {amplification:.2}");
    Replay { gets, amplification, peak_cache_bytes }
}

#[test]
fn slow_groups_do_not_evict_each_others_blocks() {
    let _clock = own_clock();
    // Both levels have 2 MiB of cache for each queue.
    let (queues, work) = by_level((8, Duration::ZERO), (32, Duration::from_secs(1)));
    let cache_bytes = queues as u64 * (2 << 20);
    let rig = evicted(queues, 3000, cache_bytes, &Latency::of_s3());
    let readers =
        [0..900, 1000..1900, 2000..2900].into_iter().flat_map(|range| (0..queues).map(move |id| (id, range.clone())));
    let replay = replay(&rig, readers.collect(), usize::MAX, work);
    assert!(replay.amplification <= 2.0 && replay.peak_cache_bytes <= cache_bytes);
}

#[test]
fn adjacent_blocks_share_a_request() {
    let _clock = own_clock();
    for queues in [1, 128] {
        let messages = by_level(6400, 64_000) / i64::from(queues);
        let rig = evicted(queues, messages, 256 << 20, &Latency::of_s3());
        let replay = replay(&rig, (0..queues).map(|id| (id, 0..messages)).collect(), 4, Duration::ZERO);
        let blocks = messages as u64 * queues as u64 / 58;
        assert!(replay.amplification < 1.2 && replay.gets < blocks * 2 / 3);
    }
}

#[test]
fn a_topic_is_read_ahead_although_its_queues_share_no_page_of_entries() {
    let _clock = own_clock();
    let rig = evicted(4, 520, 256 << 20, &Latency::of_s3());
    let downloaded = || rig.tier.status().downloaded_bytes;
    let before = downloaded();
    assert!(replay(&rig, vec![(1, 0..520)], 1, Duration::ZERO).amplification < 1.3);
    let queue_bytes = downloaded() - before;
    rig.retry(|| pull(&rig, 2, &(0..1))).unwrap();
    wait_for("the blocks of the next queue", || downloaded() - before > queue_bytes * 5 / 2);
}

#[test]
fn a_group_that_goes_round_many_queues_reads_a_whole_span_ahead() {
    let _clock = own_clock();
    let (queues, messages, cache_bytes) = (100, 110, 16 << 20);
    let rig = evicted(queues, messages, cache_bytes, &Latency::low());
    let before = rig.tier.status().downloaded_bytes;
    // The first pulls use one of each queue's two blocks. The others exceed the protected quarter of the cache.
    let replay = replay(&rig, (0..queues).map(|id| (id, 0..32)).collect(), 1, Duration::ZERO);
    assert!(replay.gets < queues as u64 / 2 && replay.peak_cache_bytes <= cache_bytes);
    wait_for("all blocks", || rig.tier.status().downloaded_bytes - before > queues as u64 * messages as u64 * 1100);
}

#[test]
#[ignore = "slow"]
fn a_slow_link_wastes_no_download() {
    let _clock = own_clock();
    let rig = evicted(8, 8000, 256 << 20, &Latency::of_s3().with_bandwidth(2_000_000));
    let replay = replay(&rig, (0..8).map(|id| (id, 0..5000)).collect(), usize::MAX, Duration::ZERO);
    assert!(replay.amplification <= 2.0);
    let began = Instant::now();
    assert_eq!(rig.retry(|| pull(&rig, 0, &(7900..8000))).unwrap().offsets[0], 7900);
    println!("the first pull of another group: {:?}", began.elapsed());
    assert_eq!(rig.tier.status().failed_requests, 0);
}

#[test]
fn the_uploads_of_a_sparse_topic_are_opened_concurrently() {
    let _clock = own_clock();
    let (rig, messages) = (Rig::with_keys("").serve(), by_level(20, 400));
    (0..messages).for_each(|_| _ = rig.send_alone("T", "", "rare"));
    let rig = cold(rig, &Latency::of_s3());
    rig.retry(|| rig.store.try_store_time(&rig.store.queue("T", 0).unwrap(), 0)).unwrap();
    rig.bucket.set_fault(Fault::Hang);
    let before = rig.gets();
    assert!(pull(&rig, 0, &(0..messages)).is_err());
    wait_for("the first block and two indexes", || rig.gets() >= before + 3);
    rig.bucket.set_fault(Fault::None);
    assert!(replay(&rig, vec![(0, 0..messages)], 1, Duration::ZERO).gets < 5 * messages as u64);
}

#[test]
fn the_lookups_of_many_queues_start_together() {
    let _clock = own_clock();
    // Each queue has its own page of entries.
    let rig = evicted(8, 520, 16 << 20, &Latency::of_s3());
    let search =
        |queue: &std::sync::Arc<store::Queue>| rig.store.try_search_offset(queue, START_TIME + 9, Bound::Lower);
    let search_all = || rig.store.map_with_downloads(rig.store.queues_of("T"), search);
    rig.bucket.set_fault(Fault::Hang);
    let before = rig.gets();
    assert!(search_all().iter().all(|result| matches!(result, Err(ReadError::Unavailable(_)))));
    wait_for("a request for each queue", || rig.gets() >= before + 8);
    rig.bucket.set_fault(Fault::None);
    wait_for("the offsets", || search_all() == [Ok(9); 8]);
}
