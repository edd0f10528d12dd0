//! Reads the text files that operators and authors of agents write, in the encodings that common editors save.
//!
//! Notepad starts UTF-8 with a byte order mark, and `>` in Windows PowerShell writes UTF-16 with one. This crate reads
//! both. It refuses other encodings and names the first invalid line. The file does not say its encoding, and a wrong
//! guess would silently change a name or a secret. Every reader has a limit, and its refusal names that limit.
//!
//! It also has the rules for the text of a setting, so that the command line and the SDK read a variable alike.

#[cfg(unix)]
mod denial;
mod json;
mod lines;

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use zeroize::Zeroizing;

#[cfg(unix)]
pub use denial::explain_denial;
pub use json::{TooManyValues, VALUES_MAX, check_json_values};
pub use lines::{LineNumbers, Lines};

/// The SDK also compiles for systems whose files have no owner and mode to tell about.
#[cfg(not(unix))]
pub fn explain_denial(_: &Path, error: io::Error) -> io::Error {
    error
}

/// Settings, tokens and keys take some kilobytes. A parser's tree can take a hundred times the size of its text.
pub const TEXT_BYTES_MAX: usize = 1 << 20;

/// A bundle of all public authorities takes some hundred kilobytes.
const PEM_BYTES_MAX: usize = 4 << 20;

const UTF_8_BOM: &[u8] = b"\xef\xbb\xbf";
const UTF_16_LE_BOM: &[u8] = b"\xff\xfe";
const UTF_16_BE_BOM: &[u8] = b"\xfe\xff";

/// Why a file is not text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotText {
    #[error("line {line} is not UTF-8 (byte 0x{byte:02X}): save the file as UTF-8")]
    Encoding { line: usize, byte: u8 },
    #[error("it is UTF-16, but damaged: save the file as UTF-8")]
    DamagedUtf16,
    #[error("it looks like UTF-16 without a byte order mark: save the file as UTF-8")]
    UnmarkedUtf16,
}

impl From<NotText> for io::Error {
    fn from(fault: NotText) -> Self {
        Self::new(io::ErrorKind::InvalidData, fault)
    }
}

/// Reads a text file of at most [`TEXT_BYTES_MAX`], without its byte order mark.
///
/// # Errors
/// If the file cannot be read, is too large ([`io::ErrorKind::FileTooLarge`]), or is not text ([`NotText`]).
pub fn read(path: &Path) -> io::Result<String> {
    read_within(path, TEXT_BYTES_MAX)
}

/// Does as [`read`], with another limit.
///
/// # Errors
/// As [`read`].
pub fn read_within(path: &Path, bytes_max: usize) -> io::Result<String> {
    Ok(decode(read_bytes(path, bytes_max)?)?)
}

/// Reads text from a stream such as standard input, as [`read`] does.
///
/// # Errors
/// As [`read`].
pub fn read_from(input: impl Read) -> io::Result<String> {
    read_from_within(input, TEXT_BYTES_MAX)
}

/// Does as [`read_from`], with another limit.
///
/// # Errors
/// As [`read`].
pub fn read_from_within(input: impl Read, bytes_max: usize) -> io::Result<String> {
    Ok(decode(read_to_end(input, Vec::new(), bytes_max)?)?)
}

/// Reads a PEM file of at most 4 MiB, and allows any bytes between its sections, such as comments in an old encoding.
///
/// # Errors
/// As [`read`].
pub fn read_pem(path: &Path) -> io::Result<Vec<u8>> {
    Ok(to_utf8(read_bytes(path, PEM_BYTES_MAX)?)?)
}

/// Reads a file that need not be text.
///
/// # Errors
/// If the file cannot be read, or is too large ([`io::ErrorKind::FileTooLarge`]).
pub fn read_bytes(path: &Path, bytes_max: usize) -> io::Result<Vec<u8>> {
    let file = File::open(path).map_err(|error| explain_denial(path, error))?;
    let size = file.metadata()?.len();
    if size > bytes_max as u64 {
        return Err(too_large(bytes_max));
    }
    // A buffer that never grows leaves no copy of a secret behind. A pipe or a device has the size 0, and may not end.
    read_to_end(file, Vec::with_capacity(size as usize), bytes_max)
}

fn read_to_end(input: impl Read, mut bytes: Vec<u8>, bytes_max: usize) -> io::Result<Vec<u8>> {
    input.take(bytes_max as u64 + 1).read_to_end(&mut bytes)?;
    if bytes.len() > bytes_max { Err(too_large(bytes_max)) } else { Ok(bytes) }
}

fn too_large(bytes_max: usize) -> io::Error {
    let limit = match bytes_max {
        _ if bytes_max.is_multiple_of(1 << 20) => format!("{} MiB", bytes_max >> 20),
        _ => format!("{bytes_max} bytes"),
    };
    io::Error::new(io::ErrorKind::FileTooLarge, format!("it is larger than the limit of {limit}"))
}

/// Removes what often surrounds a token or secret in a file: white space, a line end, a byte order mark.
pub fn trim_secret(secret: &str) -> &str {
    secret.trim_matches(|character: char| character.is_whitespace() || character == '\u{feff}')
}

/// Removes blanks, line ends, and quotes around the whole text. `docker run --env-file` leaves such quotes in place.
pub fn trim_setting(text: &str) -> &str {
    let text = trim_secret(text);
    let unquoted = ['"', '\''].into_iter().find_map(|quote| text.strip_prefix(quote)?.strip_suffix(quote));
    unquoted.map_or(text, trim_secret)
}

/// The items of a setting that is a list with commas, without the blank ones.
pub fn split_setting(text: &str) -> impl Iterator<Item = &str> {
    text.split(',').map(trim_setting).filter(|item| !item.is_empty())
}

/// Parses a setting that is on or off. Returns `None` for any other word.
pub fn parse_switch(text: &str) -> Option<bool> {
    match &*text.to_lowercase() {
        "true" | "yes" | "on" | "1" | "t" | "y" | "enabled" => Some(true),
        "false" | "no" | "off" | "0" | "f" | "n" | "disabled" => Some(false),
        _ => None,
    }
}

/// Decodes the bytes of a text file.
pub fn decode(bytes: Vec<u8>) -> Result<String, NotText> {
    String::from_utf8(to_utf8(bytes)?).map_err(|error| {
        let valid = error.utf8_error().valid_up_to();
        let bytes = Zeroizing::new(error.into_bytes());
        let line = 1 + bytes[..valid].iter().filter(|byte| **byte == b'\n').count();
        NotText::Encoding { line, byte: bytes[valid] }
    })
}

/// Converts UTF-16 with a byte order mark to UTF-8, and removes the mark. The bytes may be a secret, so no copy stays
/// in memory.
fn to_utf8(bytes: Vec<u8>) -> Result<Vec<u8>, NotText> {
    let mut bytes = Zeroizing::new(bytes);
    if let Some(units) = bytes.strip_prefix(UTF_16_LE_BOM) {
        return decode_utf_16(units, u16::from_le_bytes);
    }
    if let Some(units) = bytes.strip_prefix(UTF_16_BE_BOM) {
        return decode_utf_16(units, u16::from_be_bytes);
    }
    // Every file that is read here starts with an ASCII character, so one zero byte in the first two means UTF-16.
    if let [first, second, ..] = bytes[..]
        && (first == 0) != (second == 0)
    {
        return Err(NotText::UnmarkedUtf16);
    }
    if bytes.starts_with(UTF_8_BOM) {
        bytes.drain(..UTF_8_BOM.len());
    }
    Ok(std::mem::take(&mut *bytes))
}

fn decode_utf_16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<Vec<u8>, NotText> {
    let (pairs, rest) = bytes.as_chunks::<2>();
    if !rest.is_empty() {
        return Err(NotText::DamagedUtf16);
    }
    // A UTF-16 unit becomes at most three bytes, so the string never reallocates and leaves no copy behind.
    let mut text = Zeroizing::new(String::with_capacity(pairs.len() * 3));
    for character in char::decode_utf16(pairs.iter().map(|pair| unit(*pair))) {
        text.push(character.map_err(|_| NotText::DamagedUtf16)?);
    }
    Ok(std::mem::take(&mut *text).into_bytes())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    const TEXT: &str = "{\"name\": \"übersetzer 翻訳 🙂\"}\r\n";

    fn encode_utf_16(text: &str, mark: &[u8], bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        mark.iter().copied().chain(text.encode_utf16().flat_map(bytes)).collect()
    }

    #[test]
    fn text_reads_the_same_from_every_marked_encoding() {
        let marked = [UTF_8_BOM, TEXT.as_bytes()].concat();
        let little = encode_utf_16(TEXT, UTF_16_LE_BOM, u16::to_le_bytes);
        let big = encode_utf_16(TEXT, UTF_16_BE_BOM, u16::to_be_bytes);
        for bytes in [TEXT.as_bytes().to_vec(), marked, little, big] {
            assert_eq!(decode(bytes.clone()).as_deref(), Ok(TEXT), "{bytes:x?}");
            assert_eq!(read_from(&bytes[..]).unwrap(), TEXT);
            let lines: Vec<_> = Lines::new(&bytes[..], 100).unwrap().map(Result::unwrap).collect();
            assert_eq!(lines, [TEXT.as_bytes()], "{bytes:x?}");
        }
        for nothing in [&b""[..], UTF_8_BOM, UTF_16_LE_BOM] {
            assert_eq!(decode(nothing.to_vec()).as_deref(), Ok(""), "{nothing:x?}");
        }
    }

    #[test]
    fn readers_stop_at_their_limit_and_name_it() {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, "a".repeat(TEXT_BYTES_MAX)).unwrap();
        assert_eq!(read(file.path()).unwrap().len(), TEXT_BYTES_MAX);
        file.as_file().set_len(300 << 20).unwrap();
        for refusal in [read(file.path()), read_from(io::repeat(b'a'))] {
            assert_eq!(refusal.unwrap_err().to_string(), "it is larger than the limit of 1 MiB");
        }
        assert_eq!(read_pem(file.path()).unwrap_err().to_string(), "it is larger than the limit of 4 MiB");
    }

    #[test]
    fn lines_continue_after_one_that_is_too_long() {
        // In UTF-16, one half of each of these two characters is the byte of a line end.
        let text = format!("a\u{10a}\u{a00}\n{}\nb", "\u{a0a}x".repeat(50));
        let little = encode_utf_16(&text, UTF_16_LE_BOM, u16::to_le_bytes);
        let big = encode_utf_16(&text, UTF_16_BE_BOM, u16::to_be_bytes);
        for bytes in [text.into_bytes(), little, big] {
            let lines = Lines::new(&bytes[..], 10).unwrap().map(|line| line.map_err(|error| error.kind()));
            let expected = [Ok("a\u{10a}\u{a00}\n".into()), Err(io::ErrorKind::FileTooLarge), Ok(b"b".to_vec())];
            assert_eq!(lines.collect::<Vec<_>>(), expected);
        }
    }

    #[test]
    fn line_end_belongs_to_its_line() {
        let lines = LineNumbers::new("a\n\nb");
        assert_eq!([0, 1, 2, 3, 9].map(|offset| lines.at(offset)), [1, 1, 2, 3, 3]);
    }

    #[test]
    fn trim_secret_removes_mark_and_line_end() {
        assert_eq!(trim_secret("\u{feff}rctoken-1-2 \r\n"), "rctoken-1-2");
    }

    #[test]
    fn read_pem_removes_the_mark_and_allows_other_encodings_in_comments() {
        let directory = tempfile::tempdir().unwrap();
        let (file, pem) = (directory.path().join("ca.pem"), &b"-----BEGIN CERTIFICATE-----\n# B\xfcro"[..]);
        fs::write(&file, [UTF_8_BOM, pem].concat()).unwrap();
        assert_eq!(read_pem(&file).unwrap(), pem);
        assert!(read(&file).unwrap_err().to_string().starts_with("line 2 is not UTF-8"));
    }

    #[test]
    fn decode_refuses_unmarked_encodings_and_names_the_line() {
        let fault = decode(b"{\n\"name\": \"\xfcbersetzer\"}".to_vec()).unwrap_err();
        assert_eq!(fault, NotText::Encoding { line: 2, byte: 0xfc });
        assert_eq!(fault.to_string(), "line 2 is not UTF-8 (byte 0xFC): save the file as UTF-8");
        for bytes in [encode_utf_16("{}", b"", u16::to_le_bytes), encode_utf_16("{}", b"", u16::to_be_bytes)] {
            assert_eq!(decode(bytes), Err(NotText::UnmarkedUtf16));
        }
        for bytes in [&b"\xff\xfe{"[..], b"\xff\xfe\x00\xd8"] {
            assert_eq!(decode(bytes.to_vec()), Err(NotText::DamagedUtf16), "{bytes:x?}");
        }
    }
}
