//! The names under which Consul's and Eureka's clients see a service (P22).
//!
//! A gateway makes a URI, a path pattern and a regular expression of each name in a list, and one error ends its whole
//! update. But the names of agents normally have spaces. So lists show a substitute for such a name:
//! `Hello-World--x20` for `Hello World`. Each character but ASCII's letters and digits becomes a hyphen, and the end
//! spells these characters in hexadecimal. A substitute can be read back, so no two names get the same one, and a lookup
//! needs no index.

use std::borrow::Cow;
use std::fmt::Write;

/// Stands between the readable part of a substitute and the characters that it lacks.
const SEPARATOR: &str = "--x";

/// Takes the place of the first character, because a host name cannot begin with a hyphen.
const FIRST_PLACEHOLDER: char = 'x';

/// What a request asks for. That decides the names in its answer.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Naming {
    /// Several services.
    Listed,
    /// The service with this substitute.
    Substitute(Box<str>),
    /// A service by its own name. Clients that know this name expect it in the answer.
    Registered,
}

impl Naming {
    /// The naming of a lookup, and the name that the registry has for the service.
    pub(crate) fn of_lookup(asked: &str) -> (Self, Cow<'_, str>) {
        match name_behind(asked) {
            Some(registered) => (Self::Substitute(asked.into()), Cow::Owned(registered)),
            None => (Self::Registered, Cow::Borrowed(asked)),
        }
    }

    /// The name to show for an instance. None if the request does not mean that instance.
    pub(crate) fn shown<'a>(&self, registered: &'a str, is_own_protocol: bool) -> Option<Cow<'a, str>> {
        match self {
            Self::Listed => Some(listed_name(registered, is_own_protocol)),
            Self::Substitute(asked) => {
                Some(listed_name(registered, is_own_protocol)).filter(|listed| listed.eq_ignore_ascii_case(asked))
            }
            Self::Registered => Some(Cow::Borrowed(registered)),
        }
    }
}

/// The name of an instance in a protocol's lists. What that protocol's own clients register comes back as it is, as
/// with the original. But a name that reads like a substitute always gets one, because it would merge two services.
pub(crate) fn listed_name(registered: &str, is_own_protocol: bool) -> Cow<'_, str> {
    let needs_substitute = (!is_own_protocol && harms_gateways(registered)) || reads_like_substitute(registered);
    if needs_substitute { Cow::Owned(substitute(registered)) } else { Cow::Borrowed(registered) }
}

/// Whether a gateway would fail at this name, or give it the calls of other services. All other names stay, because
/// programs look for them in the lists.
pub(crate) fn harms_gateways(name: &str) -> bool {
    let is_harmless = |character: char| match character {
        '-' | '.' | '_' | '~' | ':' | '/' | '@' | '+' | '!' | '$' | '&' | '\'' | '=' | ';' => true,
        _ if character.is_ascii() => character.is_ascii_alphanumeric(),
        _ => !character.is_whitespace(),
    };
    // Clients remove such segments from the path of their lookup, and would then ask for something else.
    let has_relative_segment = name.split('/').any(|segment| matches!(segment, "" | "." | ".."));
    // In a regular expression, `++` is a quantifier, and a third sign is an error.
    !name.chars().all(is_harmless) || has_relative_segment || name.contains("+++")
}

/// Both protocols ignore the case of names, and some letters beyond ASCII have their other case in ASCII.
fn reads_like_substitute(name: &str) -> bool {
    name.contains("--") && [name.to_lowercase(), name.to_uppercase()].iter().any(|text| name_behind(text).is_some())
}

fn substitute(name: &str) -> String {
    let mut readable = String::with_capacity(name.len());
    let mut replaced = String::new();
    for character in name.chars() {
        if character.is_ascii_alphanumeric() {
            readable.push(character);
        } else {
            readable.push(if readable.is_empty() { FIRST_PLACEHOLDER } else { '-' });
            replaced.push(character);
        }
    }
    readable.push_str(SEPARATOR);
    for byte in replaced.bytes() {
        write!(readable, "{byte:02x}").expect("a string takes any text");
    }
    readable
}

/// The name for which a text is the substitute, in the case of that text. None if it is no substitute.
pub(crate) fn name_behind(text: &str) -> Option<String> {
    let (readable, marked_code) = text.rsplit_once("--")?;
    let code = marked_code.strip_prefix(['x', 'X']).filter(|code| !code.is_empty())?;
    let byte_at = |start: usize| u8::from_str_radix(code.get(start..start + 2)?, 16).ok();
    let bytes = (0..code.len()).step_by(2).map(byte_at).collect::<Option<Vec<u8>>>()?;
    let replaced = String::from_utf8(bytes).ok()?;
    let has_first_placeholder = replaced.chars().count() > readable.matches('-').count();
    let mut originals = replaced.chars();
    let restore = |(position, character): (usize, char)| {
        let is_placeholder = character == '-' || (position == 0 && has_first_placeholder);
        if is_placeholder { originals.next() } else { Some(character) }
    };
    let name = readable.chars().enumerate().map(restore).collect::<Option<String>>()?;
    substitute(&name).eq_ignore_ascii_case(text).then_some(name)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn p22_only_names_that_harm_get_a_substitute() {
        for name in
            ["web", "a_b", "com.example/weather", "@team/ocr", "ocr:1.0", "c++", "Übersetzer", "a--x", "a--x2"]
        {
            assert_eq!(listed_name(name, false), name);
        }
        for (name, listed) in [
            ("Hello World Agent", "Hello-World-Agent--x2020"),
            ("my-agent (beta)", "my-agent--beta---x2d202829"),
            ("{id}", "xid---x7b7d"),
            ("*", "x--x2a"),
            ("..", "x---x2e2e"),
            ("c+++", "c-----x2b2b2b"),
            ("a\u{a0}b", "a-b--xc2a0"),
        ] {
            assert_eq!(listed_name(name, false), listed);
            assert_eq!(listed_name(name, true), name);
        }
    }

    #[test]
    fn p22_name_that_reads_like_a_substitute_gets_its_own() {
        for name in ["s-b--x20", "S-B--X20", "ſ-b--x20"] {
            let listed = listed_name(name, true);
            assert_ne!(listed.to_uppercase(), "S-B--X20");
            assert_eq!(name_behind(&listed).as_deref(), Some(name));
        }
    }

    proptest! {
        #[test]
        fn p22_substitute_is_a_host_name_that_leads_back(name in "[ax20 %/é-]{1,12}") {
            let listed = listed_name(&name, false);
            if listed == name {
                prop_assert_eq!(name_behind(&listed), None);
            } else {
                prop_assert!(listed.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-'));
                prop_assert!(!listed.starts_with('-') && !listed.ends_with('-'));
                prop_assert_eq!(name_behind(&listed), Some(name.clone()));
                prop_assert_eq!(name_behind(&listed.to_uppercase()), Some(name.to_ascii_uppercase()));
            }
        }
    }
}
