//! Streams that arrive in parts. For unit tests and `scripts/long/fuzz`.

use std::io;

use futures_util::stream;
use tokio::io::AsyncRead;
use tokio_util::io::StreamReader;

pub use crate::authority::fuzz as http2;

/// Reads the bytes in parts of these sizes, again and again.
pub(crate) fn in_parts(mut bytes: &[u8], sizes: &[usize]) -> impl AsyncRead + Unpin {
    let parts = sizes.iter().cycle().map_while(move |size| {
        let end = bytes.len().min(*size);
        bytes.split_off(..end).filter(|part| !part.is_empty())
    });
    StreamReader::new(stream::iter(parts.map(Ok::<_, io::Error>)))
}
