//! Reads responses that a node or a proxy has compressed.
//!
//! reqwest has a feature for this, but it would change the requests of all its other clients in the same program.

use std::io::{self, Read};

use bytes::Bytes;
use reqwest::header::{CONTENT_ENCODING, HeaderMap, HeaderValue};

use crate::body::{BODY_BYTES_MAX, too_long};

/// The content coding that the client asks for.
pub(crate) const ZSTD: HeaderValue = HeaderValue::from_static("zstd");

pub(crate) fn is_compressed(headers: &HeaderMap) -> bool {
    headers.get(CONTENT_ENCODING).is_some_and(|coding| coding.as_bytes().eq_ignore_ascii_case(ZSTD.as_bytes()))
}

pub(crate) fn decompress(body: &[u8]) -> io::Result<Bytes> {
    let mut text = Vec::new();
    // As a stream, because the frames of a proxy need not state their length.
    zstd::Decoder::with_buffer(body)?.take(BODY_BYTES_MAX + 1).read_to_end(&mut text)?;
    if text.len() as u64 > BODY_BYTES_MAX {
        return Err(too_long());
    }
    Ok(text.into())
}
