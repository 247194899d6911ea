//! The hash functions of Java's proxy.

/// The index among a topic's writable queues that Java's proxy chooses for a key.
pub fn queue_of_sharding_key(key: &str, queues: usize) -> usize {
    consistent_hash(java_hash(key), queues)
}

/// `String.hashCode`.
pub(super) fn java_hash(text: &str) -> i32 {
    text.encode_utf16().fold(0, |hash: i32, unit| hash.wrapping_mul(31).wrapping_add(unit.into()))
}

/// Jump consistent hash with the arithmetic of Guava's `Hashing.consistentHash`, including its integer overflow.
pub(super) fn consistent_hash(hash: i32, buckets: usize) -> usize {
    let mut state = i64::from(hash) as u64;
    let mut bucket = 0;
    loop {
        state = state.wrapping_mul(2_862_933_555_777_941_757).wrapping_add(1);
        let random = f64::from(((state >> 33) as i32).wrapping_add(1)) / f64::from(1u32 << 31);
        match usize::try_from(((bucket + 1) as f64 / random) as i32) {
            Ok(next) if next < buckets => bucket = next,
            _ => return bucket,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected values are from Guava 32.0.1.
    #[test]
    fn sharding_keys_hash_as_in_guava() {
        for (key, expected) in [
            ("g0", [0, 0, 0, 0, 733, 1_636_902_174]),
            ("g1", [0, 0, 6, 19, 290, 1_417_645_858]),
            ("order-12345", [0, 0, 4, 15, 936, 1_383_321_415]),
            ("polygenelubricants", [0, 1, 2, 2, 185, 665_541_240]),
            ("\u{8ba2}\u{5355}", [0, 1, 7, 7, 50, 1_689_530_185]),
            ("\u{1f600}", [0, 1, 4, 17, 748, 1_853_027_236]),
            ("customer_00000000000000000000042", [0, 1, 6, 23, 406, 1_298_525_929]),
        ] {
            let buckets = [1, 2, 8, 24, 1000, i32::MAX as usize];
            assert_eq!(buckets.map(|buckets| consistent_hash(java_hash(key), buckets)), expected, "{key}");
        }
        let buckets = (0..20_000).map(|i| consistent_hash(java_hash(&format!("group-{i}")), 1 + i % 97) as i64);
        let checksum = buckets.fold(0i64, |sum, bucket| sum.wrapping_mul(31).wrapping_add(bucket));
        assert_eq!(checksum, -7_397_324_923_965_642_910);
        assert_eq!(consistent_hash(975_451_704, 8), 0, "the generator overflows");
    }
}
