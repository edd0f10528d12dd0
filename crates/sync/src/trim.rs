//! Leaves out the parts of a copy that a node refuses. The limits are settings of the nodes, so the refusal decides.

use rollcall_client::Error;
use rollcall_client::api::{Fault, Registration};

/// Enough to recognise a tag.
const SHOWN_CHARS_MAX: usize = 60;

/// How a node's message begins if a field has a secret in a URL.
const SECRET_RULE: &str = "must have no password";

/// Removes parts from a refused registration, and describes each. Returns nothing if that cannot help.
pub(crate) fn trim(registration: &mut Registration, error: &Error) -> Vec<String> {
    match error {
        // From the end, so that the positions of the other tags stay.
        Error::Refused { status: 400, problem, .. } => {
            problem.errors.iter().rev().flat_map(|fault| remove(registration, fault)).collect()
        }
        // Consul limits all other parts.
        Error::Refused { status: 413, .. } => {
            let tags = registration.tags.get_or_insert_default();
            let bytes_max = tags.iter().map(String::len).sum::<usize>() * 3 / 4;
            tags.sort_by_key(String::len);
            let mut bytes = 0;
            let too_many = tags.extract_if(.., |tag| {
                bytes += tag.len();
                bytes > bytes_max
            });
            too_many.map(|tag| describe(&tag, "the registration is too large")).collect()
        }
        _ => Vec::new(),
    }
}

fn remove(registration: &mut Registration, Fault { field, message }: &Fault) -> Vec<String> {
    if let Some(path) = field.strip_prefix("metadata.").filter(|_| message.starts_with(SECRET_RULE)) {
        return Vec::from_iter(remove_metadata(registration, path).map(|key| format!("metadata.{key} ({message})")));
    }
    let count_max = message.split_once("at most ").and_then(|(_, rest)| rest.split(' ').next()?.parse().ok());
    let position = field.strip_prefix("tags[").and_then(|rest| rest.strip_suffix(']')?.parse::<usize>().ok());
    let tags = registration.tags.get_or_insert_default();
    let capabilities = registration.capabilities.get_or_insert_default();
    match (field.as_str(), position, count_max) {
        (_, Some(position), _) if position < tags.len() => vec![describe(&tags.remove(position), message)],
        ("tags", _, Some(count)) if count < tags.len() => {
            let reason = format!("tags_max is {count}");
            tags.drain(count..).map(|tag| describe(&tag, &reason)).collect()
        }
        ("capabilities", _, Some(count)) if count < capabilities.len() => {
            capabilities.truncate(count);
            vec![format!("the capabilities after the first {count} (capabilities_max)")]
        }
        _ => Vec::new(),
    }
}

/// Returns the key. `path` can go on with the names of members, and a key can have dots itself.
fn remove_metadata(registration: &mut Registration, path: &str) -> Option<String> {
    let metadata = registration.metadata.as_mut()?;
    let mut keys = std::iter::successors(Some(path), |path| path.rsplit_once('.').map(|(before, _)| before));
    keys.find(|key| metadata.remove(*key).is_some()).map(str::to_owned)
}

/// The text ends before a URL or a query, which can have a secret.
fn describe(tag: &str, reason: &str) -> String {
    let shown: String = tag.chars().take_while(|sign| !"/?".contains(*sign)).take(SHOWN_CHARS_MAX).collect();
    format!("the tag {shown:?}{} ({reason})", if shown.len() < tag.len() { "…" } else { "" })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn part_with_a_secret_is_removed_and_not_shown() {
        let url = "redis://:hunter2@db";
        let metadata = json!({"db": "a", "db.url": url, "all": {"first": url}});
        let mut registration = Registration::default();
        (registration.tags, registration.metadata) =
            (Some(vec!["a".to_owned(), url.to_owned()]), metadata.as_object().cloned());
        for field in ["tags[1]", "metadata.db.url", "metadata.all.first"] {
            let told = remove(&mut registration, &Fault { field: field.to_owned(), message: SECRET_RULE.to_owned() });
            assert!(told.len() == 1 && !told[0].contains("hunter2"), "{field}: {told:?}");
        }
        assert_eq!(json!([registration.tags, registration.metadata]), json!([["a"], {"db": "a"}]));
    }
}
