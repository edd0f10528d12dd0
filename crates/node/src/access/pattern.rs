//! The texts of binding rules, with `*` and `${NAME}`. As a pattern, such a text takes a claim apart. As a template, it
//! makes a name of claims. A claim's own text is never parsed.

use super::claims::check_claim;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Part {
    Text(String),
    Variable(String),
    Star,
}

#[derive(Debug)]
pub(super) struct Pattern(pub(super) Vec<Part>);

impl Pattern {
    pub(super) fn parse(mut text: &str) -> Result<Self, String> {
        let mut parts = Vec::new();
        while !text.is_empty() {
            let (part, rest) = if let Some(rest) = text.strip_prefix('*') {
                (Part::Star, rest)
            } else if let Some(rest) = text.strip_prefix("${") {
                let (name, rest) = rest.split_once('}').ok_or("has `${` without `}`")?;
                check_claim(name)?;
                (Part::Variable(name.to_owned()), rest)
            } else {
                let end = text.find('*').into_iter().chain(text.find("${")).min().unwrap_or(text.len());
                (Part::Text(text[..end].to_owned()), &text[end..])
            };
            parts.push(part);
            text = rest;
        }
        if parts.windows(2).any(|pair| !pair.iter().any(|part| matches!(part, Part::Text(_)))) {
            return Err("needs a separator between `${…}` or `*` and the next of them, as in `${team}-*`".to_owned());
        }
        Ok(Self(parts))
    }

    pub(super) fn variables(&self) -> impl Iterator<Item = &str> {
        self.0.iter().filter_map(|part| if let Part::Variable(name) = part { Some(&**name) } else { None })
    }

    /// The variables with their texts, if the whole text matches. Each gap takes as little as it can, and only a `*` at
    /// the end crosses `/`. So the host of a URI cannot hide in its path.
    pub(super) fn capture(&self, mut text: &str) -> Option<Vec<(&str, String)>> {
        let mut captured = Vec::new();
        for (at, part) in self.0.iter().enumerate() {
            let end = match (part, &self.0[at + 1..]) {
                (Part::Text(wanted), _) => {
                    text = text.strip_prefix(wanted.as_str())?;
                    continue;
                }
                (Part::Star, []) => return Some(captured),
                (_, [Part::Text(last)]) => text.strip_suffix(last.as_str())?.len(),
                (_, [Part::Text(next), ..]) => text.find(next.as_str())?,
                _ => text.len(),
            };
            let (taken, rest) = text.split_at(end);
            if taken.contains('/') {
                return None;
            }
            if let Part::Variable(name) = part {
                captured.push((&**name, taken.to_owned()));
            }
            text = rest;
        }
        text.is_empty().then_some(captured)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pattern_matches_the_whole_text() {
        for (pattern, text, expected) in [
            ("cart", "cart", Some("")),
            ("cart", "carts", None),
            ("cart", "*", None),
            ("a:${x}:${y}", "a:shop:cart", Some("shop,cart")),
            ("${x}.svc", "é.svc.svc", Some("é.svc")),
            ("spiffe://a/*", "spiffe://a/b/c", Some("")),
            ("spiffe://a/${x}", "spiffe://a/b/c", None),
            ("spiffe://*.org/x", "spiffe://other/a.org/x", None),
        ] {
            let parsed = Pattern::parse(pattern).unwrap();
            let found = parsed.capture(text).map(|all| all.into_iter().map(|(_, text)| text).collect::<Vec<_>>());
            assert_eq!(found.map(|all| all.join(",")).as_deref(), expected, "{pattern} {text}");
        }
    }
}
