//! A catalog of a petabyte, of which only the objects on the paths to some spans exist.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use object_store::memory::InMemory;

use super::catalog::Wanted;
use super::{Cache, Catalog, QueueId};
use crate::bucket::Bucket;
use crate::format::{Extent, IndexWriter, Manifest, Node, Part, QueueRow};
use crate::write::summary::CHILDREN_PER_SUMMARY;

const SPAN_BYTES: u64 = 256 << 20;
const SPANS: u64 = (1 << 50) / SPAN_BYTES;
const ROOT_LEVEL: u32 = 5;
const QUEUES: i32 = 100;
const MESSAGES_PER_SPAN: i64 = 1000;
const CACHE_BYTES: usize = 4 << 20;

fn part(spans: &Range<u64>, target: u32) -> Part {
    let (first, end) = (spans.start as i64 * MESSAGES_PER_SPAN, spans.end as i64 * MESSAGES_PER_SPAN);
    Part { first, end, max_time: spans.end as i64, log_end: spans.end * SPAN_BYTES, target, ..Part::default() }
}

async fn write(bucket: &Bucket, level: u32, spans: Range<u64>, wanted: &[u64]) -> Node {
    let (start, end) = (spans.start * SPAN_BYTES, spans.end * SPAN_BYTES);
    let (min_time, max_time) = (spans.start as i64, spans.end as i64);
    let mut node = Node {
        is_merged: false,
        sequence: spans.start,
        attempt: level.into(),
        level,
        start,
        end,
        min_time,
        max_time,
        header: Extent::default(),
    };
    if wanted.iter().any(|span| spans.contains(span)) {
        let (mut index, mut parts) = (IndexWriter::default(), Vec::from_iter((level == 0).then(|| part(&spans, 0))));
        let len = (spans.end - spans.start) / CHILDREN_PER_SUMMARY as u64;
        for number in 0..if level > 0 { CHILDREN_PER_SUMMARY as u64 } else { 0 } {
            let spans = spans.start + number * len..spans.start + (number + 1) * len;
            parts.push(part(&spans, number as u32));
            index.header.children.push(Box::pin(write(bucket, level - 1, spans, wanted)).await);
        }
        let rows = (0..QUEUES).map(|id| QueueRow { topic: "T".into(), id, parts: parts.clone() });
        index.header.queues = Some(index.queue_table(rows));
        let object;
        (object, node.header) = index.finish();
        bucket.put(&node.index().name(), object.parts).await.unwrap();
    }
    node
}

#[tokio::test]
async fn a_lookup_in_a_petabyte_takes_two_requests_for_each_level_and_bounded_memory() {
    let bucket = Arc::new(Bucket::new(Arc::new(InMemory::new()), String::new(), Default::default(), Vec::new()));
    let (mut random, root_spans) = (fastrand::Rng::with_seed(1), (CHILDREN_PER_SUMMARY as u64).pow(ROOT_LEVEL));
    let wanted: Vec<_> = (0..40).map(|_| random.u64(..SPANS)).collect();
    let mut manifest = Manifest { end: SPANS * SPAN_BYTES, ..Manifest::empty() };
    for start in (0..SPANS).step_by(root_spans as usize) {
        manifest.nodes.push(write(&bucket, ROOT_LEVEL, start..start + root_spans, &wanted).await);
    }
    assert!(manifest.encode().len() < 2000);
    let max_requests = 2 * (manifest.nodes.len() as u64 + u64::from(ROOT_LEVEL));
    let cache = Cache::new(bucket.clone(), CACHE_BYTES, tokio::runtime::Handle::current());
    let catalog = Catalog { cache, manifest: Arc::new(manifest) };
    for span in wanted {
        let (before, queue) = (bucket.counters.gets.load(Ordering::Relaxed), random.i32(0..QUEUES));
        let offset = span as i64 * MESSAGES_PER_SPAN + 7;
        let found = catalog.find(&QueueId { topic: "T".into(), id: queue }, Wanted::Offset(offset)).await;
        assert_eq!(found.unwrap().unwrap().0.node.start, span * SPAN_BYTES);
        assert!(bucket.counters.gets.load(Ordering::Relaxed) - before <= max_requests);
        assert!(catalog.cache.bytes() <= CACHE_BYTES);
    }
    assert!(catalog.cache.bytes() > CACHE_BYTES / 2, "the lookups fill the cache");
}
