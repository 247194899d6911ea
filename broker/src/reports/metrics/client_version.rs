//! Java's names of client versions (`MQVersion`), as labels have them.

/// The first versions, whose names follow no rule.
const FIRST: [&str; 16] = [
    "v3_0_0_snapshot",
    "v3_0_0_alpha1",
    "v3_0_0_beta1",
    "v3_0_0_beta2",
    "v3_0_0_beta3",
    "v3_0_0_beta4",
    "v3_0_0_beta5",
    "v3_0_0_beta6_snapshot",
    "v3_0_0_beta6",
    "v3_0_0_beta7_snapshot",
    "v3_0_0_beta7",
    "v3_0_0_beta8_snapshot",
    "v3_0_0_beta8",
    "v3_0_0_beta9_snapshot",
    "v3_0_0_beta9",
    "v3_0_0_final",
];

/// The name of a version by Java's ordinal: each release follows its snapshot.
pub(super) fn name(version: i32) -> String {
    let at = usize::try_from(version).unwrap_or(0);
    if let Some(first) = FIRST.get(at) {
        return (*first).to_owned();
    }
    let (release, is_release) = ((at - FIRST.len()) / 2, (at - FIRST.len()) % 2 == 1);
    let minors = (3..=5).flat_map(|major| (0..=9).map(move |minor| (major, minor)));
    let mut releases = minors.flat_map(|(major, minor)| {
        let patches = match (major, minor) {
            (3, 0) => 1..=15,
            (3, 3..) => 1..=9,
            _ => 0..=9,
        };
        patches.map(move |patch| (major, minor, patch))
    });
    match releases.nth(release) {
        Some((major, minor, patch)) => {
            format!("v{major}_{minor}_{patch}{}", if is_release { "" } else { "_snapshot" })
        }
        None => "higher_version".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_by_ordinal() {
        for (version, expected) in [
            (-1, "v3_0_0_snapshot"),
            (15, "v3_0_0_final"),
            (16, "v3_0_1_snapshot"),
            (45, "v3_0_15"),
            (47, "v3_1_0"),
            (121, "v3_4_9"),
            (211, "v3_9_9"),
            (213, "v4_0_0"),
            (remoting::VERSION, "v5_5_0"),
            (611, "v5_9_9"),
            (612, "higher_version"),
            (i32::MAX, "higher_version"),
        ] {
            assert_eq!(name(version), expected, "{version}");
        }
    }
}
