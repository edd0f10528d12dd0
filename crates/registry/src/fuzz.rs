//! What holds for every selector, and samples of commands. For unit tests and `scripts/long/fuzz`.

use crate::query::escaping::{escaped, values};
use crate::query::selector::{REQUIREMENTS_MAX, Requirement, Selector};
pub use crate::stored::samples::commands;

pub const SELECTORS: &[&str] = &[
    "env=prod, tier in (a, b),track notin (canary),!legacy,owner,x!=1,y==2",
    r"team in (R&D\, Berlin),call=f(a,b),face=:\)",
    r"a\ key\=odd=\ y\ ,path=C:\dir",
    "\u{a0}a\t=\u{2003}",
];

/// A selector is read as it was written, and any text can be its key or its value.
pub fn check_selector(text: &str) {
    let round_trip = |selector: Selector| assert_eq!(selector.to_string().parse(), Ok(selector), "{text:?}");
    if let Ok(selector) = text.parse::<Selector>() {
        assert!((1..=REQUIREMENTS_MAX).contains(&selector.0.len()), "{text:?}");
        round_trip(selector);
    }
    assert_eq!(values(&escaped(text)), [text]);
    if !text.is_empty() {
        round_trip(Selector(Box::new([
            Requirement::In { key: text.into(), values: Box::new([text.into()]) },
            Requirement::NotIn { key: text.into(), values: values(text).into_iter().map(Box::from).collect() },
            Requirement::Missing { key: text.into() },
        ])));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selectors_and_their_parts_round_trip() {
        for text in SELECTORS {
            assert!(text.parse::<Selector>().is_ok(), "{text}");
            for (at, _) in text.char_indices() {
                check_selector(&text[..at]);
                check_selector(&text[at..]);
            }
        }
    }
}
