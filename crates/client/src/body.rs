//! Reads the body of a response, up to a limit.

use std::io;

use bytes::{Bytes, BytesMut};
use reqwest::Response;

/// Four times the longest page of a node. It holds before and after decompression.
pub(crate) const BODY_BYTES_MAX: u64 = 64 << 20;

pub(crate) fn too_long() -> io::Error {
    io::Error::other(format!("it is longer than {} MiB, which is the limit of this client", BODY_BYTES_MAX >> 20))
}

/// The outer error is that of the connection. The inner one says that the body is too long.
pub(crate) async fn read(mut response: Response) -> reqwest::Result<io::Result<Bytes>> {
    let stated_bytes = response.content_length().unwrap_or_default();
    if stated_bytes > BODY_BYTES_MAX {
        return Ok(Err(too_long()));
    }
    let mut body = BytesMut::with_capacity(stated_bytes as usize);
    while let Some(piece) = response.chunk().await? {
        if (body.len() + piece.len()) as u64 > BODY_BYTES_MAX {
            return Ok(Err(too_long()));
        }
        body.extend_from_slice(&piece);
    }
    Ok(Ok(body.freeze()))
}
