//! Changes inputs in ways that find faults in lengths, nesting and repetition.

use std::ops::Range;

/// Maximum length of an input. It is enough to show excessive costs.
const MAX_INPUT: usize = 64 * 1024;

/// Boundary values of lengths, counts and offsets.
const NUMBERS: [i64; 20] = [
    0,
    1,
    -1,
    2,
    7,
    127,
    128,
    255,
    256,
    32_767,
    32_768,
    65_535,
    65_536,
    16_777_216,
    i32::MAX as i64,
    i32::MIN as i64,
    2_000_000_000,
    4_294_967_295,
    i64::MAX,
    i64::MIN,
];

/// Texts that can enclose a value of JSON or an expression repeatedly.
const PAIRS: [(&[u8], &[u8]); 8] = [
    (b"{", b":1}"),
    (b"{\"a\":", b"}"),
    (b"[", b"]"),
    (b"[[],", b"]"),
    (b"{\"a\":1,", b":{}}"),
    (b"(", b")"),
    (b"NOT (", b")"),
    (b"-", b""),
];

/// Changes `input` a few times. `tokens` are texts of the format, `other` is another input of it.
pub(crate) fn mutate(input: &mut Vec<u8>, other: &[u8], tokens: &[&[u8]], random: &mut fastrand::Rng) {
    for _ in 0..1 + random.usize(..4) {
        match random.u8(..12) {
            0 => input.truncate(random.usize(..=input.len())),
            1 => change_byte(input, random),
            2 => drop(input.drain(range(input.len(), random))),
            3 => {
                let (copied, at) = (input[range(input.len(), random)].to_vec(), random.usize(..=input.len()));
                input.splice(at..at, copied);
            }
            4 => {
                let (part, at) = (&other[range(other.len(), random)], random.usize(..=input.len()));
                input.splice(at..at, part.iter().copied());
            }
            5 | 6 => {
                let (token, at) = (token(input, tokens, random), random.usize(..=input.len()));
                let end = if random.bool() { at } else { input.len().min(at + token.len()) };
                input.splice(at..end, token);
            }
            7 | 8 => decimal_number(input, random),
            9 => binary_number(input, random),
            10 => repeat(input, random),
            _ => nest(input, random),
        }
        input.truncate(MAX_INPUT);
    }
}

fn range(len: usize, random: &mut fastrand::Rng) -> Range<usize> {
    let start = random.usize(..=len);
    // Short ranges are as likely as long ones.
    let longest = (1 << random.u32(..16)).min(len - start);
    start..start + random.usize(..=longest)
}

fn change_byte(input: &mut [u8], random: &mut fastrand::Rng) {
    if let Some(byte) = random.choice(input) {
        *byte = if random.bool() { *byte ^ (1 << random.u8(..8)) } else { random.u8(..) };
    }
}

/// Returns one of the format's texts, or a short part of the input.
fn token(input: &[u8], tokens: &[&[u8]], random: &mut fastrand::Rng) -> Vec<u8> {
    match random.choice(tokens) {
        Some(token) if random.u8(..4) > 0 => token.to_vec(),
        _ => {
            let start = random.usize(..=input.len());
            input[start..input.len().min(start + random.usize(..8))].to_vec()
        }
    }
}

/// Replaces a decimal number by another one.
fn decimal_number(input: &mut Vec<u8>, random: &mut fastrand::Rng) {
    let from = random.usize(..=input.len());
    let Some(start) = input[from..].iter().position(u8::is_ascii_digit).map(|at| from + at) else { return };
    let end = input[start..].iter().position(|byte| !byte.is_ascii_digit()).map_or(input.len(), |len| start + len);
    let number = NUMBERS[random.usize(..NUMBERS.len())].wrapping_add(random.i64(-1..=1));
    input.splice(start..end, number.to_string().into_bytes());
}

/// Writes a big-endian number of 1, 2, 4 or 8 bytes.
fn binary_number(input: &mut [u8], random: &mut fastrand::Rng) {
    let len = 1 << random.u32(..4);
    let number = NUMBERS[random.usize(..NUMBERS.len())].wrapping_add(random.i64(-1..=1)).to_be_bytes();
    if input.len() >= len {
        let at = random.usize(..=input.len() - len);
        input[at..at + len].copy_from_slice(&number[8 - len..]);
    }
}

/// Repeats a part many times.
fn repeat(input: &mut Vec<u8>, random: &mut fastrand::Rng) {
    let part = range(input.len(), random);
    let times = (1usize << random.u32(..13)).min(MAX_INPUT / part.len().max(1));
    let many = input[part.clone()].repeat(times);
    input.splice(part, many);
}

/// Encloses a part or the whole input in many pairs of brackets.
fn nest(input: &mut Vec<u8>, random: &mut fastrand::Rng) {
    let part = if random.bool() { 0..input.len() } else { range(input.len(), random) };
    let (before, after) = PAIRS[random.usize(..PAIRS.len())];
    let most = 1 << random.u32(1..10);
    let times = random.usize(..most);
    let nested = [before.repeat(times), input[part.clone()].to_vec(), after.repeat(times)].concat();
    input.splice(part, nested);
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A seed gives the same inputs again, and none exceeds the maximum length.
    #[test]
    fn the_same_seed_makes_the_same_inputs() {
        let make = || {
            let mut random = fastrand::Rng::with_seed(7);
            let mut input = br#"{"a":1}"#.to_vec();
            (0..2000).map(move |_| {
                mutate(&mut input, b"[true,22]", &[b"{", b":1}"], &mut random);
                if input.is_empty() {
                    input.extend_from_slice(b"{7:{}}");
                }
                input.clone()
            })
        };
        assert!(make().eq(make()));
        assert!(make().all(|input| input.len() <= MAX_INPUT));
    }
}
