//! Counts the values of a JSON text, before a parser makes a tree of it that can take 200 times its size.

/// Four mebibytes of registrations have fewer values. In a tree, each takes a hundred bytes or more.
pub const VALUES_MAX: usize = 500_000;

/// A file has more than [`VALUES_MAX`] values.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the file has more than the limit of {VALUES_MAX} values")]
pub struct TooManyValues {
    /// The line of the first value beyond the limit.
    pub line: usize,
}

/// Does not check the syntax.
///
/// # Errors
/// If the text has too many values. An empty list or object counts twice.
pub fn check_json_values(text: &str) -> Result<(), TooManyValues> {
    let (mut count, mut line, mut is_in_string) = (1, 1, false);
    let mut bytes = text.bytes();
    while let Some(byte) = bytes.next() {
        match byte {
            b'\n' => line += 1,
            b'"' => is_in_string = !is_in_string,
            b'\\' => _ = bytes.next(),
            b',' | b'[' | b'{' if !is_in_string => count += 1,
            _ => {}
        }
        if count > VALUES_MAX {
            return Err(TooManyValues { line });
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_count_only_outside_strings() {
        let list = |items: usize| format!("[\n{}0]", r#""\",[{","#.repeat(items - 1));
        assert_eq!(check_json_values(&list(VALUES_MAX - 1)), Ok(()));
        assert_eq!(check_json_values(&list(VALUES_MAX)), Err(TooManyValues { line: 2 }));
    }
}
