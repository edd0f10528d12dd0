//! Parses Server-Sent Events from pieces of any size.
//!
//! The decoder supports everything that nodes send: event names, ids, data of several lines, comments, and lines that
//! end in LF, CR or CRLF. It ignores `retry`, because this client has its own rules for reconnecting.

/// A change contains one service object. A registration takes at most 512 KiB, metadata from heartbeats 64 KiB, and
/// named checks with their outputs 224 KiB. In JSON, one byte may become six.
pub(crate) const EVENT_SIZE_MAX: usize = 8 << 20;

/// One event.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Frame {
    pub(crate) event: String,
    /// The id of this event itself, not one carried over from an earlier event.
    pub(crate) id: Option<String>,
    pub(crate) data: Vec<u8>,
}

/// An event exceeds [`EVENT_SIZE_MAX`].
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct TooLarge;

/// Buffers the incomplete event: never more than the largest event and one piece.
#[derive(Debug, Default)]
pub(crate) struct Decoder {
    buffer: Vec<u8>,
    /// Start of the first line that was not parsed yet.
    line_start: usize,
    /// End of the part that was already searched for a line end.
    searched: usize,
    /// Whether the last line ended in CR. A following LF belongs to the same line end.
    after_cr: bool,
    frame: Frame,
    has_data: bool,
}

impl Decoder {
    pub(crate) fn push(&mut self, piece: &[u8]) {
        self.buffer.drain(..self.line_start);
        self.searched -= self.line_start;
        self.line_start = 0;
        self.buffer.extend_from_slice(piece);
    }

    /// Returns the next complete event.
    pub(crate) fn next(&mut self) -> Result<Option<Frame>, TooLarge> {
        while let Some((start, end)) = self.next_line() {
            if start == end {
                let frame = std::mem::take(&mut self.frame);
                if std::mem::take(&mut self.has_data) {
                    return Ok(Some(frame));
                }
            } else {
                self.take_line(start, end)?;
            }
        }
        // A line without an end counts as well.
        if self.buffer.len() - self.line_start > EVENT_SIZE_MAX { Err(TooLarge) } else { Ok(None) }
    }

    /// Returns start and end of the next complete line in the buffer.
    fn next_line(&mut self) -> Option<(usize, usize)> {
        if self.after_cr && self.line_start < self.buffer.len() {
            self.after_cr = false;
            if self.buffer[self.line_start] == b'\n' {
                self.line_start += 1;
                self.searched = self.line_start;
            }
        }
        let Some(length) = self.buffer[self.searched..].iter().position(|byte| matches!(byte, b'\n' | b'\r')) else {
            self.searched = self.buffer.len();
            return None;
        };
        let (start, end) = (self.line_start, self.searched + length);
        self.after_cr = self.buffer[end] == b'\r';
        self.line_start = end + 1;
        self.searched = self.line_start;
        Some((start, end))
    }

    fn take_line(&mut self, start: usize, end: usize) -> Result<(), TooLarge> {
        let line = &self.buffer[start..end];
        let (name, value) = match line.iter().position(|&byte| byte == b':') {
            // A comment only keeps the connection alive.
            Some(0) => return Ok(()),
            Some(colon) => (&line[..colon], &line[colon + 1..]),
            None => (line, &[][..]),
        };
        let value = value.strip_prefix(b" ").unwrap_or(value);
        if self.frame.data.len() + value.len() > EVENT_SIZE_MAX {
            return Err(TooLarge);
        }
        match name {
            b"event" => self.frame.event = String::from_utf8_lossy(value).into_owned(),
            b"id" => self.frame.id = Some(String::from_utf8_lossy(value).into_owned()),
            b"data" => {
                if std::mem::replace(&mut self.has_data, true) {
                    self.frame.data.push(b'\n');
                }
                self.frame.data.extend_from_slice(value);
            }
            _ => {}
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(event: &str, id: Option<&str>, data: &str) -> Frame {
        Frame { event: event.to_owned(), id: id.map(str::to_owned), data: data.as_bytes().to_vec() }
    }

    fn decode<'a>(pieces: impl IntoIterator<Item = &'a [u8]>) -> Vec<Frame> {
        let (mut decoder, mut frames) = (Decoder::default(), Vec::new());
        for piece in pieces {
            decoder.push(piece);
            while let Some(frame) = decoder.next().expect("no event is too large") {
                frames.push(frame);
            }
        }
        frames
    }

    #[test]
    fn decoder_parses_names_ids_and_data_of_several_lines() {
        let text = ": hello\n\nevent: change\nid: 0-7\ndata: {\"a\":\ndata:1}\n\ndata\n\nevent: nothing\n\nretry: 3\nid: x\n\n\
                    data:  two: b\nunknown: c\n\ndata: never ended";
        let expected = [frame("change", Some("0-7"), "{\"a\":\n1}"), frame("", None, ""), frame("", None, " two: b")];
        assert_eq!(decode([text.as_bytes()]), expected);
    }

    #[test]
    fn decoder_accepts_any_split_and_all_three_line_ends() {
        let text = "event: a\ndata: ü1\n:\n\nevent: b\nid: 0-1\ndata: 2\ndata: 3\n\n";
        let expected = [frame("a", None, "ü1"), frame("b", Some("0-1"), "2\n3")];
        for line_end in ["\n", "\r", "\r\n"] {
            let bytes = text.replace('\n', line_end).into_bytes();
            for size in 1..=bytes.len() {
                assert_eq!(decode(bytes.chunks(size)), expected, "{line_end:?} in pieces of {size}");
            }
        }
    }

    #[test]
    fn decoder_refuses_an_event_that_is_too_large() {
        let piece = vec![b'x'; EVENT_SIZE_MAX / 4];
        let endless_line = |decoder: &mut Decoder| decoder.push(&piece);
        let endless_lines = |decoder: &mut Decoder| {
            decoder.push(b"data:");
            decoder.push(&piece);
            decoder.push(b"\n");
        };
        for push in [&endless_line as &dyn Fn(&mut Decoder), &endless_lines] {
            let mut decoder = Decoder::default();
            for _ in 0..3 {
                push(&mut decoder);
                assert_eq!(decoder.next(), Ok(None));
            }
            push(&mut decoder);
            push(&mut decoder);
            assert_eq!(decoder.next(), Err(TooLarge));
        }
    }

    #[test]
    fn decoder_accepts_the_largest_event_that_a_node_sends() {
        let object = r"\u0001".repeat((512 + 64 + 224) << 10);
        assert_eq!(decode([format!("data: {object}\n\n").as_bytes()]).len(), 1);
    }

    #[test]
    fn decoder_counts_the_size_of_each_event_alone() {
        let event = [b"data: ".to_vec(), vec![b'x'; EVENT_SIZE_MAX / 2], b"\n\n".to_vec()].concat();
        let all = event.repeat(5);
        assert_eq!(decode([&all[..]]).len(), 5);
    }
}
