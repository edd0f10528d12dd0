//! The lines of a stream, and the line numbers of a text.

use std::io::{self, BufRead, Read};

use crate::{UTF_8_BOM, UTF_16_BE_BOM, UTF_16_LE_BOM, decode_utf_16, too_large};

/// Finds the line of a place in a text. Counting the lines for each of many places would take quadratic time.
#[derive(Debug)]
pub struct LineNumbers {
    line_ends: Vec<usize>,
}

impl LineNumbers {
    pub fn new(text: &str) -> Self {
        Self { line_ends: text.match_indices('\n').map(|(offset, _)| offset).collect() }
    }

    /// The first line is 1.
    pub fn at(&self, offset: usize) -> usize {
        1 + self.line_ends.partition_point(|end| *end < offset)
    }
}

/// The lines of a stream that may be long or still growing, each with its line end. UTF-8 is passed on without a check.
///
/// A line above the limit gives an error of the kind [`io::ErrorKind::FileTooLarge`]. The next line follows it.
#[derive(Debug)]
pub struct Lines<R> {
    input: R,
    line_bytes_max: usize,
    /// Reads one unit of UTF-16. None for UTF-8.
    utf_16_unit: Option<fn([u8; 2]) -> u16>,
    /// Whether the input continues with the rest of a line that was too long.
    is_in_long_line: bool,
}

impl<R: BufRead> Lines<R> {
    /// # Errors
    /// If the stream cannot be read.
    pub fn new(mut input: R, line_bytes_max: usize) -> io::Result<Self> {
        let (mark, utf_16_unit) = match input.fill_buf()? {
            start if start.starts_with(UTF_16_LE_BOM) => (UTF_16_LE_BOM, Some(u16::from_le_bytes as fn(_) -> _)),
            start if start.starts_with(UTF_16_BE_BOM) => (UTF_16_BE_BOM, Some(u16::from_be_bytes as fn(_) -> _)),
            start if start.starts_with(UTF_8_BOM) => (UTF_8_BOM, None),
            _ => (&[][..], None),
        };
        input.consume(mark.len());
        Ok(Self { input, line_bytes_max, utf_16_unit, is_in_long_line: false })
    }

    fn read_line(&mut self) -> io::Result<Option<Vec<u8>>> {
        while self.is_in_long_line {
            self.read_part()?;
        }
        let line = self.read_part()?;
        match self.utf_16_unit {
            _ if line.is_empty() => Ok(None),
            _ if line.len() > self.line_bytes_max => Err(too_large(self.line_bytes_max)),
            Some(unit) => Ok(Some(decode_utf_16(&line, unit)?)),
            None => Ok(Some(line)),
        }
    }

    /// Reads up to the end of the line, or until it has more than the limit.
    fn read_part(&mut self) -> io::Result<Vec<u8>> {
        let mut part = Vec::new();
        self.is_in_long_line = false;
        while !self.has_line_end(&part) {
            let Some(room) = self.line_bytes_max.checked_sub(part.len()) else {
                self.is_in_long_line = true;
                break;
            };
            if self.input.by_ref().take(room as u64 + 1).read_until(b'\n', &mut part)? == 0 {
                break;
            }
            if self.utf_16_unit.is_some() && !part.len().is_multiple_of(2) {
                self.input.by_ref().take(1).read_to_end(&mut part)?;
            }
        }
        Ok(part)
    }

    /// In UTF-16, the byte of a line end can also be one half of another character.
    fn has_line_end(&self, part: &[u8]) -> bool {
        match self.utf_16_unit {
            Some(unit) => part.last_chunk().is_some_and(|pair| unit(*pair) == u16::from(b'\n')),
            None => part.ends_with(b"\n"),
        }
    }
}

impl<R: BufRead> Iterator for Lines<R> {
    type Item = io::Result<Vec<u8>>;

    fn next(&mut self) -> Option<Self::Item> {
        self.read_line().transpose()
    }
}
