//! A bounded cache of values that other servers provide.
//!
//! A lookup takes two read locks. A value that is due is refreshed in the background, by one task per key, and stays in
//! use while its source is unavailable.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::RwLock;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};

use crate::Error;
use crate::proto::Code;

/// The shortest time between two loads of a key, and so the lifetime of an error.
const MIN_LOAD_INTERVAL: Duration = Duration::from_millis(500);
/// How long a lookup waits for the replacement of an invalidated or long unused value.
const MAX_REFRESH_WAIT: Duration = Duration::from_secs(1);
const MAX_CONCURRENT_LOADS: usize = 256;
/// No topic, group, user or broker has a longer name.
const MAX_KEY_BYTES: usize = 1024;

/// Why a value could not be loaded.
#[derive(Debug)]
pub enum LoadError {
    /// The source has no such value. A cached one is discarded.
    Absent(Error),
    /// The source did not respond. A cached value stays in use.
    Unavailable(Error),
}

impl From<Error> for LoadError {
    fn from(error: Error) -> LoadError {
        LoadError::Unavailable(error)
    }
}

pub struct Cache<V> {
    slots: RwLock<HashMap<Box<str>, Arc<Slot<V>>>>,
    loads: Arc<Semaphore>,
    capacity: usize,
    refresh: Duration,
    max_age: Duration,
    /// A lookup waits for the refresh of a value whose last load is older.
    max_staleness: Duration,
}

struct Slot<V> {
    entry: RwLock<Option<Entry<V>>>,
    loading: Arc<tokio::sync::Mutex<()>>,
}

#[derive(Clone)]
struct Entry<V> {
    result: Result<V, Error>,
    loaded: Instant,
    /// The end of the last load, which may have failed.
    attempted: Instant,
    state: State,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Valid,
    /// The next lookup refreshes it in the background.
    Expired,
    /// The next lookup waits for a refresh.
    Invalid,
}

impl<V: Clone + Send + Sync + 'static> Cache<V> {
    /// A cache of at most `capacity` keys, whose values are refreshed at the age of `refresh`.
    pub fn new(capacity: usize, refresh: Duration) -> Cache<V> {
        let loads = Arc::new(Semaphore::new(MAX_CONCURRENT_LOADS));
        let max_staleness = refresh.saturating_mul(2);
        Cache { slots: RwLock::default(), loads, capacity, refresh, max_age: Duration::MAX, max_staleness }
    }

    /// Discards values of this age even if they cannot be refreshed.
    pub fn with_max_age(self, max_age: Duration) -> Cache<V> {
        Cache { max_age, ..self }
    }

    /// Makes lookups wait for the refresh of a value that is due.
    #[must_use]
    pub fn without_stale_values(self) -> Cache<V> {
        Cache { max_staleness: Duration::ZERO, ..self }
    }

    /// Returns the value of `key`. `load` is called if it is missing or due.
    ///
    /// # Errors
    /// That of the last load, if there is no value.
    pub async fn get<F>(&self, key: &str, load: impl FnOnce() -> F) -> Result<V, Error>
    where
        F: Future<Output = Result<V, LoadError>> + Send + 'static,
    {
        if let Some(result) = self.slots.read().get(key).and_then(|slot| self.current(slot)) {
            return result;
        }
        Box::pin(self.refresh(key, load)).await
    }

    /// As [`Cache::get`], but waits for a new value if the cached one is not `is_current` and its source responds.
    ///
    /// # Errors
    /// That of the last load, if there is no value.
    pub async fn get_current<F>(
        &self,
        key: &str,
        is_current: impl Fn(&V) -> bool,
        load: impl Fn() -> F,
    ) -> Result<V, Error>
    where
        F: Future<Output = Result<V, LoadError>> + Send + 'static,
    {
        let value = self.get(key, &load).await?;
        if is_current(&value) {
            return Ok(value);
        }
        self.replace_outdated(key, is_current, load).await
    }

    /// Replaces an error, or a value that is not `is_current`, however recently it was loaded.
    pub(super) async fn replace_outdated<F>(
        &self,
        key: &str,
        is_current: impl Fn(&V) -> bool,
        load: impl FnOnce() -> F,
    ) -> Result<V, Error>
    where
        F: Future<Output = Result<V, LoadError>> + Send + 'static,
    {
        let is_usable = |entry: &Entry<V>| {
            let has_just_failed = entry.attempted > entry.loaded && entry.attempted.elapsed() < MIN_LOAD_INTERVAL;
            has_just_failed || entry.result.as_ref().is_ok_and(&is_current)
        };
        let usable = |slot: &Slot<V>| slot.entry.read().as_ref().filter(|it| is_usable(it)).map(|it| it.result.clone());
        Box::pin(self.reload(&self.slot(key), usable, load)).await
    }

    /// The cached value, however old it is.
    pub(super) fn peek(&self, key: &str) -> Option<V> {
        self.slots.read().get(key)?.entry.read().as_ref()?.result.clone().ok()
    }

    /// Makes the next lookup load `key` again.
    pub(crate) fn invalidate(&self, key: &str) {
        self.slots.read().get(key).inspect(|slot| slot.mark(State::Invalid));
    }

    /// As [`Cache::invalidate`], for all keys.
    pub(super) fn invalidate_all(&self) {
        self.slots.read().values().for_each(|slot| slot.mark(State::Invalid));
    }

    /// Makes the next lookup refresh `key` in the background.
    pub(super) fn expire(&self, key: &str) {
        self.slots.read().get(key).inspect(|slot| slot.mark(State::Expired));
    }

    /// The cached result, unless a load is due.
    fn current(&self, slot: &Slot<V>) -> Option<Result<V, Error>> {
        let now = Instant::now();
        let is_current = |entry: &&Entry<V>| {
            let is_fresh = entry.result.is_ok() && now - entry.loaded < self.refresh.min(self.max_age);
            is_fresh && entry.state == State::Valid || now - entry.attempted < MIN_LOAD_INTERVAL
        };
        slot.entry.read().as_ref().filter(is_current).map(|entry| entry.result.clone())
    }

    async fn refresh<F>(&self, key: &str, load: impl FnOnce() -> F) -> Result<V, Error>
    where
        F: Future<Output = Result<V, LoadError>> + Send + 'static,
    {
        if key.len() > MAX_KEY_BYTES {
            return Err(Error::new(Code::BadRequest, format!("a name is longer than {MAX_KEY_BYTES} bytes")));
        }
        let slot = self.slot(key);
        let entry = slot.entry.read().clone().filter(|entry| entry.loaded.elapsed() < self.max_age);
        let Some(Entry { result: Ok(stale), attempted, state, .. }) = entry else {
            return self.reload(&slot, |slot| self.current(slot), load).await;
        };
        if state == State::Invalid || attempted.elapsed() > self.max_staleness {
            let reloaded = timeout(MAX_REFRESH_WAIT, self.reload(&slot, |slot| self.current(slot), load)).await;
            return reloaded.unwrap_or_else(|_| {
                // Later lookups do not wait for the same load.
                if let Some(entry) = &mut *slot.entry.write() {
                    (entry.state, entry.attempted) = (State::Valid, Instant::now());
                }
                Ok(stale)
            });
        }
        if let (Ok(guard), Ok(permit)) = (slot.loading.clone().try_lock_owned(), self.loads.clone().try_acquire_owned())
        {
            tokio::spawn(slot.load(load(), self.max_age, (guard, permit)));
        }
        Ok(stale)
    }

    /// Waits for a load, which continues if the caller is cancelled. `usable` may return the result of another one.
    async fn reload<F>(
        &self,
        slot: &Arc<Slot<V>>,
        usable: impl Fn(&Slot<V>) -> Option<Result<V, Error>>,
        load: impl FnOnce() -> F,
    ) -> Result<V, Error>
    where
        F: Future<Output = Result<V, LoadError>> + Send + 'static,
    {
        let guard = slot.loading.clone().lock_owned().await;
        if let Some(result) = usable(slot) {
            return result;
        }
        let permit = self.loads.clone().acquire_owned().await;
        let task = tokio::spawn(slot.clone().load(load(), self.max_age, (guard, permit)));
        task.await.unwrap_or_else(|error| Err(Error::new(Code::InternalServerError, error.to_string())))
    }

    fn slot(&self, key: &str) -> Arc<Slot<V>> {
        if let Some(slot) = self.slots.read().get(key) {
            return slot.clone();
        }
        let mut slots = self.slots.write();
        if slots.len() >= self.capacity {
            evict(&mut slots);
        }
        let empty = || Arc::new(Slot { entry: RwLock::new(None), loading: Arc::default() });
        slots.entry(key.into()).or_insert_with(empty).clone()
    }
}

/// Removes an eighth of the keys: first those without a value, so that unknown names displace no known ones, and then
/// those that were loaded longest ago.
fn evict<V>(slots: &mut HashMap<Box<str>, Arc<Slot<V>>>) {
    let loaded =
        |slot: &Slot<V>| slot.entry.read().as_ref().filter(|entry| entry.result.is_ok()).map(|entry| entry.loaded);
    let mut times: Vec<_> = slots.values().map(|slot| loaded(slot)).collect();
    times.sort_unstable();
    if let Some(&newest_evicted) = times.get(times.len() / 8) {
        slots.retain(|_, slot| loaded(slot) > newest_evicted);
    }
}

impl<V: Clone> Slot<V> {
    fn mark(&self, state: State) {
        if let Some(entry) = self.entry.write().as_mut().filter(|entry| entry.state != State::Invalid) {
            entry.state = state;
        }
    }

    /// Stores the result of `load`, and then drops `_guards`.
    async fn load(
        self: Arc<Self>,
        load: impl Future<Output = Result<V, LoadError>>,
        max_age: Duration,
        _guards: impl Send,
    ) -> Result<V, Error> {
        let loaded = load.await;
        let (now, mut entry) = (Instant::now(), self.entry.write());
        let stale = entry.take().filter(|entry| entry.result.is_ok() && now - entry.loaded < max_age);
        let (result, loaded) = match (loaded, stale) {
            (Ok(value), _) => (Ok(value), now),
            (Err(LoadError::Unavailable(_)), Some(stale)) => (stale.result, stale.loaded),
            (Err(LoadError::Absent(error) | LoadError::Unavailable(error)), _) => (Err(error), now),
        };
        entry.insert(Entry { result, loaded, attempted: now, state: State::Valid }).result.clone()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use tokio::time::sleep;

    use super::*;

    const REFRESH: Duration = Duration::from_secs(20);

    fn error() -> Error {
        Error::new(Code::TopicNotFound, "no")
    }

    /// Looks up a key whose load would take `delay` and end with `result`.
    async fn get(cache: &Cache<i32>, key: &str, delay: Duration, result: Result<i32, LoadError>) -> Option<i32> {
        let load = || async move {
            sleep(delay).await;
            result
        };
        cache.get(key, load).await.ok()
    }

    #[tokio::test(start_paused = true)]
    async fn a_value_is_refreshed_in_the_background_and_outlives_an_outage_until_its_maximum_age() {
        let cache = Cache::new(8, REFRESH).with_max_age(REFRESH * 10);
        let (now, down) = (Duration::ZERO, || Err(LoadError::Unavailable(error())));
        assert_eq!(get(&cache, "k", now, Ok(1)).await, Some(1));
        sleep(REFRESH).await;
        assert_eq!(get(&cache, "k", now, Ok(2)).await, Some(1));
        sleep(MIN_LOAD_INTERVAL).await;
        assert_eq!(get(&cache, "k", now, Ok(3)).await, Some(2));
        sleep(REFRESH * 5).await;
        assert_eq!(get(&cache, "k", REFRESH, down()).await, Some(2));
        sleep(REFRESH * 5).await;
        assert_eq!(get(&cache, "k", now, down()).await, None);
    }

    #[tokio::test(start_paused = true)]
    async fn invalidation_and_absence_take_effect_after_the_minimum_interval() {
        let (cache, now) = (Cache::new(8, REFRESH), Duration::ZERO);
        assert_eq!(get(&cache, "k", now, Ok(1)).await, Some(1));
        cache.invalidate("k");
        assert_eq!(get(&cache, "k", now, Ok(2)).await, Some(1));
        sleep(MIN_LOAD_INTERVAL).await;
        assert_eq!(get(&cache, "k", now, Err(LoadError::Absent(error()))).await, None);
        assert_eq!(get(&cache, "k", now, Ok(3)).await, None);
        sleep(MIN_LOAD_INTERVAL).await;
        assert_eq!(get(&cache, "k", now, Ok(4)).await, Some(4));
    }

    #[tokio::test(start_paused = true)]
    async fn concurrent_lookups_share_one_load() {
        let (cache, loads) = (Cache::new(8, REFRESH), AtomicUsize::new(0));
        let load = || {
            loads.fetch_add(1, Ordering::Relaxed);
            async {
                sleep(REFRESH / 2).await;
                Ok(7)
            }
        };
        assert_eq!(tokio::join!(cache.get("k", load), cache.get("k", load)), (Ok(7), Ok(7)));
        assert_eq!(loads.into_inner(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn unknown_names_displace_no_values() {
        let (cache, now) = (Cache::new(16, REFRESH), Duration::ZERO);
        get(&cache, "k", now, Ok(1)).await;
        for key in 0..100 {
            get(&cache, &key.to_string(), now, Err(LoadError::Absent(error()))).await;
            assert!(cache.slots.read().len() <= 16);
        }
        assert_eq!(get(&cache, "k", now, Ok(2)).await, Some(1));
    }
}
