//! Rewrites a property string of a client in the stored form, within its buffer.

use std::collections::HashMap;
use std::ops::Range;

use memchr::memchr;
use platform::simd::{BLOCK_LEN, Block};

use super::{Known, NAME_VALUE_SEPARATOR, PROPERTY_SEPARATOR, Properties};

/// Repeated names are found by comparison up to so many entries, and with a map if there are more.
const MAX_COMPARED: usize = 24;

impl Properties {
    /// Drops invalid entries, the entries in `without`, and all but the last entry of a name. Notes the positions of
    /// the known values.
    pub(super) fn normalise(&mut self, without: &[Known]) {
        self.values = [(0, 0); Known::COUNT];
        if self.bytes.last().is_some_and(|last| *last != PROPERTY_SEPARATOR) {
            self.bytes.push(PROPERTY_SEPARATOR);
        }
        let mut pass = Pass { write: 0, count: 0, seen: [0; 4], repeated: false };
        let (mut start, mut name_end) = (0, None);
        let mut at = 0;
        while at < self.bytes.len() {
            // Entries are only moved towards the start, so unread bytes are never overwritten.
            let mut found = Block::of(&self.bytes[at..]).any_of([NAME_VALUE_SEPARATOR, PROPERTY_SEPARATOR]);
            while found != 0 {
                let i = at + found.trailing_zeros() as usize;
                found &= found - 1;
                if self.bytes[i] == NAME_VALUE_SEPARATOR {
                    name_end = name_end.or(Some(i));
                    continue;
                }
                if let Some(name_end) = name_end.filter(|end| *end > start && end + 1 < i) {
                    self.keep(&mut pass, without, start, name_end, i);
                }
                (start, name_end) = (i + 1, None);
            }
            at += BLOCK_LEN;
        }
        self.bytes.truncate(pass.write);
        if pass.repeated {
            self.drop_repeated();
        }
    }

    /// Moves the entry `start..end`, with its separator at `end`, behind the valid entries.
    fn keep(&mut self, pass: &mut Pass, without: &[Known], start: usize, name_end: usize, end: usize) {
        let name = &self.bytes[start..name_end];
        let known = Known::from_name(name);
        if known.is_some_and(|known| without.contains(&known)) {
            return;
        }
        pass.repeated |= pass.may_be_repeated(name) && pass.is_repeated(&self.bytes, name);
        let down = start - pass.write;
        if let Some(known) = known {
            self.values[known as usize] = ((name_end + 1 - down) as u32, (end - down) as u32);
        }
        if down > 0 {
            self.bytes.copy_within(start..=end, pass.write);
        }
        pass.write += end + 1 - start;
        pass.count += 1;
    }

    /// Keeps the last of the entries with the same name.
    fn drop_repeated(&mut self) {
        let mut last: HashMap<&[u8], Range<usize>> = HashMap::new();
        let mut order: Vec<&[u8]> = Vec::new();
        for (entry, name) in entries(&self.bytes) {
            let name = &self.bytes[entry.start..entry.start + name];
            if last.insert(name, entry.start..entry.end + 1).is_none() {
                order.push(name);
            }
        }
        let mut bytes = Vec::with_capacity(self.bytes.len());
        for name in order {
            bytes.extend_from_slice(&self.bytes[last[name].clone()]);
        }
        self.bytes = bytes;
        self.values = [(0, 0); Known::COUNT];
        for (entry, name) in entries(&self.bytes) {
            if let Some(known) = Known::from_name(&self.bytes[entry.start..entry.start + name]) {
                self.values[known as usize] = ((entry.start + name + 1) as u32, entry.end as u32);
            }
        }
    }
}

/// The state of a pass over a property string.
struct Pass {
    /// The end of the valid entries.
    write: usize,
    /// The number of valid entries.
    count: usize,
    /// A bit for each name, see [`Pass::may_be_repeated`].
    seen: [u64; 4],
    /// Whether a name occurs twice.
    repeated: bool,
}

impl Pass {
    /// Returns false when the name is new for sure, and remembers it.
    fn may_be_repeated(&mut self, name: &[u8]) -> bool {
        let length = name.len();
        let mixed = length
            .wrapping_mul(0x9E37)
            .wrapping_add(usize::from(name[0]).wrapping_mul(0x85EB))
            .wrapping_add(usize::from(name[length / 2]).wrapping_mul(0xC2B3))
            .wrapping_add(usize::from(name[length - 1]).wrapping_mul(0x27D5));
        let bit = 1 << (mixed >> 4 & 63);
        let word = &mut self.seen[mixed >> 10 & 3];
        let before = *word;
        *word |= bit;
        before & bit != 0
    }

    /// Whether a valid entry has the name. Returns true without a search if there are many entries.
    fn is_repeated(&self, bytes: &[u8], name: &[u8]) -> bool {
        let same = |(entry, length): (Range<usize>, usize)| bytes[entry.start..entry.start + length] == *name;
        self.repeated || self.count > MAX_COMPARED || entries(&bytes[..self.write]).any(same)
    }
}

/// Length of the name and start of the value of `name 0x01 value`, both not empty.
fn split(entry: &[u8]) -> Option<(usize, usize)> {
    let name = memchr(NAME_VALUE_SEPARATOR, entry)?;
    (name > 0 && name + 1 < entry.len()).then_some((name, name + 1))
}

/// The entries of a valid property string: the range without the separator, and the length of the name.
fn entries(bytes: &[u8]) -> impl Iterator<Item = (Range<usize>, usize)> {
    let mut at = 0;
    std::iter::from_fn(move || {
        loop {
            let skip = memchr(PROPERTY_SEPARATOR, &bytes[at..])?;
            let entry = at..at + skip;
            at = entry.end + 1;
            if let Some((name, _)) = split(&bytes[entry.clone()]) {
                return Some((entry, name));
            }
        }
    })
}
