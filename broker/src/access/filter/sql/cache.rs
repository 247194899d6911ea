//! The compiled expressions in use, by source text. A compiled expression is about 45 times the size of its text, so
//! requests and subscriptions share it. It counts against [`FILTERS`] until its last user drops it.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use parking_lot::RwLock;

use super::{Expression, SqlError};
use crate::base::limits::{FILTERS, LimitExceeded, Priority, Reservation};

static CACHE: RwLock<BTreeMap<Arc<str>, Weak<Expression>>> = RwLock::new(BTreeMap::new());

/// Bytes of tokens and code that the compiler may need for each byte of text.
const COMPILER_OVERHEAD: usize = 48;
/// Bytes of an entry without its text and code.
const ENTRY_BYTES: usize = 256;

/// Why a client's expression is not compiled.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CompileError {
    #[error(transparent)]
    Invalid(#[from] SqlError),
    #[error(transparent)]
    Limit(#[from] LimitExceeded),
}

/// Owned by a cached expression; removes it from the cache on drop.
#[derive(Debug)]
pub(super) struct CacheEntry {
    text: Arc<str>,
    _memory: Reservation,
}

impl Expression {
    /// The shared expression for a client's text.
    pub(crate) fn try_shared(text: &str) -> Result<Arc<Expression>, CompileError> {
        if let Some(cached) = lookup(text) {
            return Ok(cached);
        }
        let scratch = text.len() * COMPILER_OVERHEAD;
        let scratch = FILTERS.try_reserve(scratch, Priority::of_size(scratch))?;
        let expression = Expression::compile(text)?;
        drop(scratch);
        let bytes = memory_size(text, &expression);
        Ok(insert(text, expression, FILTERS.try_reserve(bytes, Priority::of_size(bytes))?))
    }

    /// As [`Expression::try_shared`], even beyond the limit: for saved expressions.
    pub(crate) fn shared(text: &str) -> Result<Arc<Expression>, SqlError> {
        if let Some(cached) = lookup(text) {
            return Ok(cached);
        }
        let expression = Expression::compile(text)?;
        let memory = FILTERS.reserve(memory_size(text, &expression));
        Ok(insert(text, expression, memory))
    }
}

fn memory_size(text: &str, expression: &Expression) -> usize {
    ENTRY_BYTES + text.len() + expression.program.memory_size()
}

fn lookup(text: &str) -> Option<Arc<Expression>> {
    CACHE.read().get(text)?.upgrade()
}

fn insert(text: &str, mut expression: Expression, memory: Reservation) -> Arc<Expression> {
    let text: Arc<str> = text.into();
    expression.cache_entry = Some(CacheEntry { text: text.clone(), _memory: memory });
    let expression = Arc::new(expression);
    CACHE.write().insert(text, Arc::downgrade(&expression));
    expression
}

impl Drop for CacheEntry {
    fn drop(&mut self) {
        let mut cache = CACHE.write();
        // Another thread may have compiled the same text meanwhile.
        if cache.get(&self.text).is_some_and(|cached| cached.strong_count() == 0) {
            cache.remove(&self.text);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_texts_share_an_expression_while_it_is_used() {
        let text = "cached = 1";
        let (first, second) = (Expression::try_shared(text).unwrap(), Expression::shared(text).unwrap());
        assert!(Arc::ptr_eq(&first, &second));
        assert_ne!(first, Expression::try_shared("cached = 2").unwrap());
        drop(first);
        assert!(lookup(text).is_some());
        drop(second);
        assert!(!CACHE.read().contains_key(text));
    }
}
