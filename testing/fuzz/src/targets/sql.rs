//! SQL92 expressions: compiled and evaluated.

use broker::filter::sql::Expression;
use broker::filter::tags::TagFilter;

use super::Read;

pub(super) const TOKENS: &[&[u8]] = &[
    b" AND ",
    b" OR ",
    b"NOT ",
    b"(",
    b")",
    b"a",
    b"'x'",
    b"1",
    b"1.5",
    b"0x1F",
    b"1e999",
    b" = ",
    b" <> ",
    b" > ",
    b" >= ",
    b" < ",
    b" <= ",
    b" IS NULL",
    b" IS NOT NULL",
    b" BETWEEN ",
    b" IN ",
    b" CONTAINS ",
    b" STARTSWITH ",
    b" ENDSWITH ",
    b",",
    b"TRUE",
    b"FALSE",
    b"-",
    b"+",
    b"''",
    b"/*",
    b"*/",
    b"--",
    b"'",
    b"||",
];

pub(super) fn start() -> Read {
    Box::new(|input| {
        let text = String::from_utf8_lossy(input);
        let _ = TagFilter::parse(&text);
        let expression = Expression::compile(&text).map_err(|error| error.to_string())?;
        for properties in ["", "a\x011\x02b\x01x\x02", "a\x01-1.5e3\x02b\x01\x02c\x01true\x02"] {
            let result = expression.evaluate(properties.as_bytes());
            assert_eq!(expression.matches(properties.as_bytes()), result == Ok(Some(true)));
        }
        Ok(())
    })
}

pub(super) fn expressions() -> Vec<Vec<u8>> {
    let texts = [
        "a > 1 AND (b = 'x' OR c IS NOT NULL)",
        "a BETWEEN 1 AND 5 AND b NOT IN ('x', 'y''z')",
        "NOT (a <> -1.5 OR b CONTAINS 'x' OR b NOT STARTSWITH 'y' OR b ENDSWITH 'z')",
        "TRUE /* comment */ AND c = TRUE -- rest",
        "TagA || TagB",
    ];
    texts.map(Into::into).into()
}
