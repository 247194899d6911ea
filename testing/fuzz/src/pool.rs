//! The pool of inputs from which others are made.

use std::collections::HashSet;

use crate::measure::Cost;
use crate::targets::Outcome;

/// Maximum number of inputs; further ones replace others.
const MAX_INPUTS: usize = 4096;

/// Recorded inputs, and generated ones that had a new effect.
///
/// The effect is the result of the input (the error text without its numbers) together with the approximate
/// memory use. It stands for the path through the code, so that no instrumented build is needed.
pub(crate) struct Pool {
    inputs: Vec<Vec<u8>>,
    seen: HashSet<u64>,
    /// Highest number of allocated bytes per byte of input so far.
    highest_cost: f64,
}

impl Pool {
    pub(crate) fn new(seeds: Vec<Vec<u8>>) -> Pool {
        Pool { inputs: seeds, seen: HashSet::new(), highest_cost: 0.0 }
    }

    pub(crate) fn pick(&self, random: &mut fastrand::Rng) -> &[u8] {
        random.choice(&self.inputs).map_or(&[], Vec::as_slice)
    }

    /// Keeps an input that has a new effect or the highest cost for its length.
    pub(crate) fn add(&mut self, input: &[u8], outcome: &Outcome, cost: Cost, random: &mut fastrand::Rng) {
        let ratio = cost.bytes as f64 / (input.len() + 64) as f64;
        let costlier = ratio > self.highest_cost * 1.05;
        self.highest_cost = self.highest_cost.max(ratio);
        if !self.seen.insert(effect(outcome, cost)) && !costlier {
            return;
        }
        if self.inputs.len() < MAX_INPUTS {
            self.inputs.push(input.to_vec());
        } else if let Some(old) = random.choice(&mut self.inputs) {
            *old = input.to_vec();
        }
    }
}

fn effect(outcome: &Outcome, cost: Cost) -> u64 {
    let text = match outcome {
        Ok(()) => "",
        Err(text) => text,
    };
    let mut hash = crc32fast::Hasher::new();
    for word in text.split(|c: char| !c.is_alphabetic()).take(16) {
        hash.update(word.as_bytes());
    }
    // There are three classes per power of two.
    let steps = ((cost.bytes + 1) as f64).log2() * 3.0;
    u64::from(hash.finalize()) << 16 | steps as u64
}
