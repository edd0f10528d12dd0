//! Decompresses pages. Unlike the SDKs, the load generator reuses its decompressor and its buffer.

use std::cell::RefCell;

use zstd::bulk::Decompressor;

use crate::error::RequestError;

/// Twice the longest page of a node. Only the part that a page fills takes memory.
const TEXT_BYTES_MAX: usize = 32 << 20;

thread_local! {
    /// The sessions of a thread share the decompressor, and the buffer for the text.
    static ZSTD: RefCell<(Decompressor<'static>, Vec<u8>)> =
        RefCell::new((Decompressor::default(), Vec::with_capacity(TEXT_BYTES_MAX)));
}

/// Decompresses a whole body, and passes its text to `read`.
pub(crate) fn decompress(body: &[u8], read: impl FnOnce(&[u8])) -> Result<(), RequestError> {
    ZSTD.with_borrow_mut(|(zstd, text)| {
        text.clear();
        let broken = |error| RequestError::Unexpected { what: format!("the answer is no valid zstd: {error}") };
        zstd.decompress_to_buffer(body, text).map_err(broken)?;
        read(text);
        Ok(())
    })
}
