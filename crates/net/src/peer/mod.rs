//! Requests between nodes, over TCP connections that are kept open.
//!
//! The caller starts a connection with
//! [`PREAMBLE`]. Then both sides send frames: a length, a header of [`HEAD_BYTES`], and a body that this module does
//! not interpret. Responses come in any order, and carry the number of their request. A snapshot has its own
//! connection: its pieces follow one another, and an empty frame ends it.
//!
//! With TLS the handshake comes first, and the server answers the preamble with the same bytes. They tell the caller
//! that the server has accepted its certificate, which a TLS 1.3 handshake alone does not.
//!
//! Modules: `dial` calls peers, and `serve` answers them. `receive` reads requests within a memory budget. `caller`
//! checks that a request's sender has the certificate of that node. `explain` says why a handshake failed.

mod caller;
mod dial;
mod explain;
#[cfg(any(test, fuzzing))]
pub mod fuzz;
mod receive;
mod serve;
#[cfg(test)]
mod tests;

use std::future::Future;
use std::io::{self, IoSlice};
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use rollcall_replica::Patience;
use tokio::io::AsyncWriteExt;
use tokio_util::codec::LengthDelimitedCodec;

use crate::keepalive;
use crate::limits::PEER_BODY_BYTES_MAX;
use crate::tls::Writer;

pub use dial::PeerClient;
pub use serve::{Member, PeerService, serve};

/// The first bytes on a peer connection. The number is the version of the protocol.
const PREAMBLE: &[u8; 16] = b"rollcall-peer/1\n";

/// The number of the request, then its route or the status of the response.
const HEAD_BYTES: usize = 5;

/// The length before each frame, in big endian.
const LENGTH_BYTES: usize = 4;

/// How long a silent peer counts as alive. After this time, the kernel's probes close the connection to a vanished
/// host.
const SILENCE_MAX: Duration = Duration::from_secs(15);
const SILENCE_ROUND_TRIPS: u32 = 6;
const KEEPALIVE_AFTER: Duration = Duration::from_secs(5);

/// A frame that makes no progress for this long is abandoned, together with its connection.
const STALL_TIMEOUT: Duration = Duration::from_secs(3);
const STALL_ROUND_TRIPS: u32 = 4;

/// How much unsent data the kernel buffers: little, so that the writer notices when the peer stops reading.
#[cfg(target_os = "linux")]
const UNSENT_BYTES_MAX: u32 = 128 << 10;

/// The status of a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Status {
    Answered,
    /// The peer refused the request. The body says why.
    Refused,
    /// The peer cannot answer now. The body says why.
    Unavailable,
    /// The peer is starting, and did nothing.
    Starting,
}

impl Status {
    fn code(self) -> u8 {
        match self {
            Self::Answered => 0,
            Self::Refused => 1,
            Self::Unavailable => 2,
            Self::Starting => 3,
        }
    }

    fn from_code(code: u8) -> Option<Self> {
        let all = [Self::Answered, Self::Refused, Self::Unavailable, Self::Starting];
        all.into_iter().find(|status| status.code() == code)
    }
}

fn codec() -> LengthDelimitedCodec {
    LengthDelimitedCodec::builder()
        .length_field_length(LENGTH_BYTES)
        .max_frame_length(HEAD_BYTES + PEER_BODY_BYTES_MAX)
        .new_codec()
}

/// Encodes a frame. The body is not copied.
fn encode_frame(number: u32, tag: u8, body: Bytes) -> impl Buf {
    let length = u32::try_from(HEAD_BYTES + body.len()).expect("a frame is smaller than 4 GiB");
    let mut head = BytesMut::with_capacity(LENGTH_BYTES + HEAD_BYTES);
    head.put_u32(length);
    head.put_u32(number);
    head.put_u8(tag);
    head.chain(body)
}

/// Splits a frame into number, tag and body. None if it is too short.
fn decode_frame(frame: BytesMut) -> Option<(u32, u8, Bytes)> {
    let mut frame = frame.freeze();
    (frame.len() >= HEAD_BYTES).then(|| (frame.get_u32(), frame.get_u8(), frame))
}

/// Writes a frame, however slowly the peer reads, unless it reads nothing for `patience`.
async fn send(writer: &mut Writer, mut frame: impl Buf, patience: Duration) -> io::Result<()> {
    while frame.has_remaining() {
        let mut parts = [IoSlice::new(&[]); 2];
        let count = frame.chunks_vectored(&mut parts);
        let written = tokio::time::timeout(patience, writer.write_vectored(&parts[..count])).await??;
        if written == 0 {
            return Err(io::ErrorKind::WriteZero.into());
        }
        frame.advance(written);
    }
    // No effect on a plain stream.
    tokio::time::timeout(patience, writer.flush()).await?
}

/// How long a read or write may make no progress.
fn stall_timeout(patience: Patience) -> Duration {
    patience.wait(STALL_TIMEOUT, STALL_ROUND_TRIPS)
}

/// Runs one read or write, and fails if it makes no progress in time.
async fn with_stall_timeout<T>(patience: Patience, step: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    tokio::time::timeout(stall_timeout(patience), step).await?
}

/// Disables Nagle's algorithm, and has the kernel detect a vanished peer on an idle connection.
fn set_socket_options(stream: &tokio::net::TcpStream, patience: Patience) {
    let silence_max = patience.wait(SILENCE_MAX, SILENCE_ROUND_TRIPS);
    let prepared =
        stream.set_nodelay(true).and_then(|()| keepalive::close_if_silent(stream, KEEPALIVE_AFTER, silence_max));
    // Elsewhere, the writer notices a peer that has stopped reading only when the kernel's whole buffer is full.
    #[cfg(target_os = "linux")]
    let prepared = prepared.and_then(|()| socket2::SockRef::from(stream).set_tcp_notsent_lowat(UNSENT_BYTES_MAX));
    if let Err(error) = prepared {
        tracing::debug!(%error, "cannot set a peer connection's options");
    }
}
