use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64};

use super::*;

struct Waiter {
    queue: Arc<FakeQueue>,
    offset: i64,
    name: u32,
    wanted: Arc<AtomicBool>,
}

#[derive(Default)]
struct FakeQueue {
    end: AtomicI64,
    waiters: AtomicUsize,
}

impl Waiting for Waiter {
    fn queue(&self) -> usize {
        Arc::as_ptr(&self.queue) as usize
    }
    fn count(&self) -> &AtomicUsize {
        &self.queue.waiters
    }
    fn behind(&self) -> i64 {
        self.offset
    }
    fn is_wanted(&self) -> bool {
        self.wanted.load(Ordering::SeqCst)
    }
}

fn waiter(queue: &Arc<FakeQueue>, offset: i64, name: u32) -> Waiter {
    Waiter { queue: Arc::clone(queue), offset, name, wanted: Arc::new(AtomicBool::new(true)) }
}

fn key(queue: &Arc<FakeQueue>) -> usize {
    Arc::as_ptr(queue) as usize
}

fn names(waiters: Vec<Waiter>) -> Vec<u32> {
    waiters.into_iter().map(|waiter| waiter.name).collect()
}

fn later() -> Instant {
    Instant::now() + Duration::from_secs(60)
}

#[test]
fn only_ready_waiters_of_the_queue_are_taken_in_order() {
    let lot = LongPolling::new();
    let (one, two) = (Arc::new(FakeQueue::default()), Arc::new(FakeQueue::default()));
    for (name, offset) in [(1, 5), (2, 7), (3, 5), (4, 6)] {
        lot.add(waiter(&one, offset, name), later());
    }
    lot.add(waiter(&two, 0, 9), later());
    assert_eq!(one.waiters.load(Ordering::SeqCst), 4);
    assert!(lot.take_ready(key(&one), 5).is_empty());
    assert_eq!(names(lot.take_ready(key(&one), 7)), [1, 3, 4]);
    assert_eq!(names(lot.take_ready(key(&one), 8)), [2]);
    assert_eq!(one.waiters.load(Ordering::SeqCst), 0);
    assert_eq!(lot.len(), 1);
}

#[test]
fn a_ticket_takes_its_waiter_once() {
    let lot = LongPolling::new();
    let queue = Arc::new(FakeQueue::default());
    let ticket = lot.add(waiter(&queue, 0, 1), later());
    assert!(lot.take(ticket).is_some());
    let again = lot.add(waiter(&queue, 0, 2), later());
    assert!(lot.take(ticket).is_none());
    assert_eq!(names(lot.take_ready(key(&queue), 1)), [2]);
    assert!(lot.take(again).is_none());
    assert!(lot.is_empty());
}

#[test]
fn deadlines_are_kept_and_never_early() {
    let lot = LongPolling::new();
    let queue = Arc::new(FakeQueue::default());
    let deadline = Instant::now() + Duration::from_millis(250);
    lot.add(waiter(&queue, 0, 1), deadline);
    lot.add(waiter(&queue, 0, 2), later());
    lot.add(waiter(&queue, 0, 3), Instant::now() + Duration::from_secs(100_000));
    let gone = waiter(&queue, 0, 4);
    let wanted = Arc::clone(&gone.wanted);
    lot.add(gone, deadline);
    wanted.store(false, Ordering::SeqCst);
    let limit = deadline + Duration::from_secs(20);
    loop {
        let expired = names(lot.take_expired());
        let now = Instant::now();
        if !expired.is_empty() {
            assert_eq!(expired, [1]);
            assert!(now >= deadline);
            break;
        }
        assert!(now < limit);
        std::thread::yield_now();
    }
    assert_eq!(lot.len(), 2);
    assert_eq!(queue.waiters.load(Ordering::SeqCst), 2);
    assert_eq!(names(lot.take_ready(key(&queue), 1)), [2, 3]);
    assert!(lot.inner.lock().wheel.iter().all(Vec::is_empty));
}

#[test]
fn a_hundred_thousand_waiters_come_and_go() {
    let lot = LongPolling::new();
    let queues: Vec<_> = (0..1000).map(|_| Arc::new(FakeQueue::default())).collect();
    for name in 0..100_000u32 {
        let queue = &queues[name as usize % queues.len()];
        lot.add(waiter(queue, i64::from(name) / 1000, name), later());
    }
    assert_eq!(lot.len(), 100_000);
    let taken: usize = queues.iter().map(|queue| lot.take_ready(key(queue), 50).len()).sum();
    assert_eq!(taken, 50_000);
    let rest: usize = queues.iter().map(|queue| lot.take_ready(key(queue), 100).len()).sum();
    assert_eq!(rest, 50_000);
    assert!(lot.is_empty() && lot.inner.lock().queues.is_empty());
}

/// A thread that brings a message has a bounded part of the work, however many wait for it; each waiter is served
/// exactly once.
#[tokio::test]
async fn a_crowd_on_one_queue_is_served_in_pieces() {
    const WAITERS: u32 = 300_000;
    let lot = Arc::new(LongPolling::new());
    let queue = Arc::new(FakeQueue::default());
    for name in 0..WAITERS {
        // Every third waits for a later message.
        lot.add(waiter(&queue, i64::from(name % 3 / 2), name), later());
    }
    let first = lot.take_ready(key(&queue), 1);
    assert!(!first.is_empty() && first.len() <= BATCH, "{}", first.len());
    // What is still to be looked at is left to `run`, also after another message.
    assert!(lot.take_ready(key(&queue), 1).is_empty());
    let served = Arc::new(Mutex::new(names(first)));
    let stop = CancellationToken::new();
    let timer = tokio::spawn({
        let (lot, stop, served) = (Arc::clone(&lot), stop.clone(), Arc::clone(&served));
        async move { lot.run(stop, move |waiter: Waiter| served.lock().push(waiter.name), |_| {}).await }
    });
    let limit = Instant::now() + Duration::from_secs(60);
    while served.lock().len() < WAITERS as usize / 3 * 2 {
        assert!(Instant::now() < limit, "{} were served", served.lock().len());
        tokio::task::yield_now().await;
    }
    assert_eq!(lot.len(), WAITERS as usize / 3);
    assert_eq!(queue.waiters.load(Ordering::SeqCst), WAITERS as usize / 3);
    assert!(
        served.lock().iter().copied().eq((0..WAITERS).filter(|name| name % 3 < 2)),
        "in the order in which they came"
    );
    served.lock().clear();
    served.lock().extend(names(lot.take_ready(key(&queue), 2)));
    while served.lock().len() < WAITERS as usize / 3 {
        assert!(Instant::now() < limit, "{} were served", served.lock().len());
        tokio::task::yield_now().await;
    }
    assert!(lot.is_empty() && lot.inner.lock().entries.is_empty());
    stop.cancel();
    timer.await.unwrap();
}

#[test]
fn a_late_report_of_an_earlier_message_hides_none() {
    let lot = LongPolling::new();
    let queue = Arc::new(FakeQueue::default());
    (0..2 * BATCH as u32).for_each(|name| _ = lot.add(waiter(&queue, 1, name), later()));
    assert_eq!(lot.take_ready(key(&queue), 2).len(), BATCH);
    assert!(lot.take_ready(key(&queue), 1).is_empty());
    assert_eq!(lot.take_next().len(), BATCH);
}

#[test]
fn waiters_that_nobody_wants_make_room() {
    let lot = LongPolling::new();
    let queue = Arc::new(FakeQueue::default());
    let wanted = Arc::new(AtomicBool::new(true));
    for name in 0..1000 {
        let own = waiter(&queue, 0, name);
        lot.add(if name % 4 == 0 { own } else { Waiter { wanted: Arc::clone(&wanted), ..own } }, later());
    }
    (0..20).for_each(|_| lot.make_room());
    assert_eq!(lot.len(), 1000);
    wanted.store(false, Ordering::SeqCst);
    (0..20).for_each(|_| lot.make_room());
    assert_eq!(lot.len(), 250);
}

#[test]
fn a_crowd_expires_in_pieces() {
    let lot = LongPolling::new();
    let queue = Arc::new(FakeQueue::default());
    let deadline = Instant::now();
    (0..1000).for_each(|name| _ = lot.add(waiter(&queue, 0, name), deadline));
    let mut expired = Vec::new();
    while expired.len() < 1000 {
        let piece = names(lot.take_expired());
        assert!(piece.len() <= BATCH);
        expired.extend(piece);
        // One that comes in between gets the place of one that has gone.
        lot.take(lot.add(waiter(&queue, 0, 5000), later())).unwrap();
        assert!(deadline.elapsed() < Duration::from_secs(60));
    }
    expired.sort_unstable();
    assert!(expired.into_iter().eq(0..1000) && lot.is_empty());
}

/// A producer moves the end as the store does; consumers read to the end and park. With a lost wake-up a consumer
/// would stay parked although the end has moved, and the test would not end.
#[test]
fn no_arrival_is_lost() {
    const MESSAGES: i64 = 30_000;
    let lot = Arc::new(LongPolling::new());
    let queue = Arc::new(FakeQueue::default());
    let done = Arc::new(AtomicUsize::new(0));
    let resume = |lot: &LongPolling<Waiter>, done: &AtomicUsize, queue: &Arc<FakeQueue>, mut waiter: Waiter| loop {
        waiter.offset = queue.end.load(Ordering::Acquire);
        if waiter.offset == MESSAGES {
            done.fetch_add(1, Ordering::SeqCst);
            return;
        }
        let offset = waiter.offset;
        let ticket = lot.add(waiter, later());
        if queue.end.load(Ordering::Acquire) <= offset {
            return;
        }
        match lot.take(ticket) {
            Some(back) => waiter = back,
            None => return,
        }
    };
    let started = Instant::now();
    std::thread::scope(|scope| {
        scope.spawn(|| {
            for end in 1..=MESSAGES {
                queue.end.store(end, Ordering::Release);
                fence(Ordering::SeqCst);
                if queue.waiters.load(Ordering::Relaxed) > 0 {
                    for waiter in lot.take_ready(key(&queue), end) {
                        resume(&lot, &done, &queue, waiter);
                    }
                }
            }
        });
        for name in 0..3 {
            let (lot, queue, done) = (&lot, &queue, &done);
            scope.spawn(move || resume(lot, done, queue, waiter(queue, 0, name)));
        }
        while done.load(Ordering::SeqCst) < 3 {
            assert!(started.elapsed() < Duration::from_secs(60), "a waiter was left behind");
            std::thread::yield_now();
        }
    });
    assert!(lot.is_empty());
}

#[tokio::test]
async fn the_timer_sleeps_and_is_woken_by_earlier_deadlines() {
    let lot = Arc::new(LongPolling::new());
    let queue = Arc::new(FakeQueue::default());
    let stop = CancellationToken::new();
    let (send, mut expired) = tokio::sync::mpsc::unbounded_channel();
    let timer = tokio::spawn({
        let (lot, stop) = (Arc::clone(&lot), stop.clone());
        async move { lot.run(stop, |_| {}, move |waiter: Waiter| send.send(waiter.name).unwrap_or_default()).await }
    });
    lot.add(waiter(&queue, 0, 1), later());
    tokio::task::yield_now().await;
    lot.add(waiter(&queue, 0, 2), Instant::now() + Duration::from_millis(50));
    let name = tokio::time::timeout(Duration::from_secs(20), expired.recv()).await.unwrap();
    assert_eq!(name, Some(2));
    stop.cancel();
    timer.await.unwrap();
}
