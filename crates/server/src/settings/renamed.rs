//! Settings that had another name in the previous release. The old name is an error that says what to write instead.

/// Each old key, with its successor.
pub const RENAMED: &[(&str, &str)] = &[("soorma_origins", "allowed_origins")];

/// The fault of a key that names no setting.
pub fn why_unknown(key: &str) -> String {
    match RENAMED.iter().find(|(old_key, _)| *old_key == key) {
        Some((_, new_key)) => format!("was renamed: write `{new_key}` instead"),
        None => "unknown key".to_owned(),
    }
}
