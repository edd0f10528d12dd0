//! ZooKeeper's encoding. Numbers are big-endian. A length precedes each frame, text and list.

use bytes::BufMut;

/// A frame that is being written.
pub(super) struct Frame(Vec<u8>);

impl Frame {
    pub(super) fn new() -> Self {
        Self(vec![0; 4])
    }

    pub(super) fn int(mut self, number: i32) -> Self {
        self.0.put_i32(number);
        self
    }

    pub(super) fn long(mut self, number: i64) -> Self {
        self.0.put_i64(number);
        self
    }

    pub(super) fn flag(mut self, flag: bool) -> Self {
        self.0.put_u8(flag.into());
        self
    }

    pub(super) fn bytes(self, bytes: impl AsRef<[u8]>) -> Self {
        let mut frame = self.int(bytes.as_ref().len() as i32);
        frame.0.put_slice(bytes.as_ref());
        frame
    }

    pub(super) fn finish(mut self) -> Vec<u8> {
        let length = self.0.len() as u32 - 4;
        self.0[..4].copy_from_slice(&length.to_be_bytes());
        self.0
    }
}

/// The unread part of a frame. Each function returns `None` if the frame does not continue as expected.
pub(super) struct Reader<'a>(pub(super) &'a [u8]);

impl<'a> Reader<'a> {
    pub(super) fn take(&mut self, count: usize) -> Option<&'a [u8]> {
        self.0.split_off(..count)
    }

    pub(super) fn int(&mut self) -> Option<i32> {
        self.take(4)?.try_into().ok().map(i32::from_be_bytes)
    }

    pub(super) fn bytes(&mut self) -> Option<&'a [u8]> {
        let length = self.int()?.try_into().ok()?;
        self.take(length)
    }

    pub(super) fn texts(&mut self) -> Option<Vec<String>> {
        (0..self.int()?).map(|_| str::from_utf8(self.bytes()?).ok().map(str::to_owned)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frame_begins_with_its_length() {
        let frame = Frame::new().int(-2).long(1).flag(true).bytes("/a").finish();
        assert_eq!(frame, b"\0\0\0\x13\xff\xff\xff\xfe\0\0\0\0\0\0\0\x01\x01\0\0\0\x02/a");
    }

    #[test]
    fn list_that_ends_early_is_refused() {
        let list = b"\0\0\0\x02\0\0\0\x01a\0\0\0\x02bc";
        assert_eq!(Reader(list).texts(), Some(vec!["a".to_owned(), "bc".to_owned()]));
        for length in 0..list.len() {
            assert_eq!(Reader(&list[..length]).texts(), None, "{length}");
        }
    }
}
