//! Compresses long texts for the clients that accept it. Lists of instances repeat the names of their members, so
//! they become much shorter.
//!
//! Clients of other registries read gzip. A page of the native API often serves only one client, so it uses zstd, which
//! takes half the time.

use std::cell::RefCell;
use std::convert::Infallible;
use std::io::Write;

use axum::body::Body;
use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, header};
use axum::response::Response;
use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use rollcall_node::{claim_room, end_entry};
use tokio::sync::{Semaphore, SemaphorePermit};
use zstd::bulk::Compressor;

use super::reply::USUAL_HEADERS;

/// A shorter text fits into one packet anyway.
const TEXT_BYTES_MIN: usize = 1_024;

/// So much of a list is compressed at a time, which takes about a tenth of a millisecond.
const CHUNK_BYTES: usize = 32 << 10;

/// The tables and buffers of gzip's encoder.
const ENCODER_BYTES: usize = 384 << 10;

/// What a writer with one of the [`WORKSPACES`] has for its encoder and its chunk.
const WORKSPACE_BYTES: usize = 512 << 10;

/// Slow readers hold none of these, so a list that is short after gzip does not wait for them. Further writers take that
/// memory from the budget for responses.
static WORKSPACES: Semaphore = Semaphore::const_new(16);

/// For a shorter page, compressing takes more processor time than it saves, even if clients share the page.
const ZSTD_BYTES_MIN: usize = 16 << 10;

/// The thread that compresses a page answers no heartbeat meanwhile. Text that repeats little takes 5 ms for each MiB,
/// so this takes about as long as writing the longest page.
const ZSTD_BYTES_MAX: usize = 4 << 20;

/// Levels below 0 only replace repetitions. Level 1 takes 30 to 60 % longer, and saves a few percent of the text.
const ZSTD_LEVEL: i32 = -1;

/// Every compressed body begins with the bytes of its coding, and no text of a protocol does.
const MAGIC_NUMBERS: [(&str, &[u8]); 2] = [("gzip", &[0x1f, 0x8b]), ("zstd", &[0x28, 0xb5, 0x2f, 0xfd])];

thread_local! {
    /// Reused, because a new one allocates and clears its tables. No frame refers to an earlier one.
    static ZSTD: RefCell<Compressor<'static>> = RefCell::new(Compressor::new(ZSTD_LEVEL).expect("a valid level"));
}

/// The content coding in which a client gets long pages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PageCoding {
    Identity,
    Zstd,
}

impl<S: Sync> FromRequestParts<S> for PageCoding {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Infallible> {
        Ok(if accepts(&parts.headers, &["zstd"]) { Self::Zstd } else { Self::Identity })
    }
}

impl PageCoding {
    /// The body for [`text_response`]. It needs no memory of the budget, because each thread encodes one at a time.
    pub(crate) fn encode(self, text: Vec<u8>) -> Vec<u8> {
        if self == Self::Identity || !(ZSTD_BYTES_MIN..=ZSTD_BYTES_MAX).contains(&text.len()) {
            return text;
        }
        let body = ZSTD.with_borrow_mut(|zstd| zstd.compress(&text)).expect("there is room for the worst case");
        // A copy, because the allocator may not shrink a block.
        body.as_slice().to_vec()
    }
}

/// Whether the client reads gzip.
pub(crate) fn accepts_gzip(headers: &HeaderMap) -> bool {
    accepts(headers, &["gzip", "x-gzip"])
}

/// Whether the client reads the coding that has these names.
fn accepts(headers: &HeaderMap, names: &[&str]) -> bool {
    let values = headers.get_all(header::ACCEPT_ENCODING).iter().filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split(',')).any(|item| allows(item, names))
}

/// Judges an item of `Accept-Encoding`, such as `gzip;q=0.5`. The weight 0 forbids an encoding.
fn allows(item: &str, names: &[&str]) -> bool {
    let mut parts = item.split(';').map(str::trim);
    let is_named = parts.next().is_some_and(|coding| names.iter().any(|name| coding.eq_ignore_ascii_case(name)));
    let is_zero = |weight: &str| weight.trim().trim_matches(['0', '.']).is_empty();
    let forbids = |part: &str| {
        part.split_once('=').is_some_and(|(name, weight)| name.trim().eq_ignore_ascii_case("q") && is_zero(weight))
    };
    is_named && !parts.any(forbids)
}

/// The body of a response with this text. [`text_response`] tells the client whether it is compressed.
pub(crate) fn text_body(text: Vec<u8>, accepts_gzip: bool) -> Bytes {
    if !accepts_gzip || text.len() < TEXT_BYTES_MIN {
        return text.into();
    }
    compress(&text, Compression::fast())
}

/// Writes a long list, and compresses it on the way if the client reads gzip. So the text never is in memory as a
/// whole, and the limit counts what is sent.
pub(crate) struct ListWriter {
    /// What is not compressed yet.
    text: Vec<u8>,
    /// None until the first chunk, because an encoder allocates large tables.
    encoder: Option<Box<GzEncoder<Vec<u8>>>>,
    workspace: Option<SemaphorePermit<'static>>,
    accepts_gzip: bool,
    bytes_max: usize,
}

impl ListWriter {
    pub(crate) fn new(accepts_gzip: bool, bytes_max: usize) -> Self {
        Self { text: Vec::new(), encoder: None, workspace: None, accepts_gzip, bytes_max }
    }

    /// The end of the text, to append to. It has at least the last byte, so that a trailing comma can be removed.
    pub(crate) fn text(&mut self) -> &mut Vec<u8> {
        &mut self.text
    }

    /// Call this after each entry. None if the body is too large.
    pub(crate) async fn end_entry(&mut self) -> Option<()> {
        if self.accepts_gzip && self.text.len() > CHUNK_BYTES {
            self.workspace = self.workspace.take().or_else(|| WORKSPACES.try_acquire().ok());
            let encoder =
                self.encoder.get_or_insert_with(|| Box::new(GzEncoder::new(Vec::new(), Compression::fast())));
            let chunk = self.text.drain(..self.text.len() - 1);
            encoder.write_all(chunk.as_slice()).expect("a vector takes all bytes");
        }
        match &mut self.encoder {
            Some(encoder) => {
                let own_bytes = if self.workspace.is_some() { WORKSPACE_BYTES } else { 0 };
                let working_bytes = (ENCODER_BYTES + self.text.capacity()).saturating_sub(own_bytes);
                claim_room(working_bytes + encoder.get_ref().capacity()).await;
                end_entry(encoder.get_mut()).await;
            }
            None => end_entry(&mut self.text).await,
        }
        let compressed = self.encoder.as_ref().map_or(0, |encoder| encoder.get_ref().len());
        let bytes = if self.accepts_gzip { compressed } else { self.text.len() };
        (bytes <= self.bytes_max).then_some(())
    }

    /// The body for [`text_response`]. None if it is too large.
    pub(crate) fn finish(self) -> Option<Bytes> {
        let body = match self.encoder {
            Some(encoder) => finish_gzip(*encoder, &self.text),
            None => text_body(self.text, self.accepts_gzip),
        };
        (body.len() <= self.bytes_max).then_some(body)
    }
}

/// A compressed body for [`text_response`]. It is shorter than that of [`text_body`], and takes longer. So it is for
/// texts that never change.
pub(crate) fn compressed_body(text: &str) -> Bytes {
    compress(text.as_bytes(), Compression::default())
}

fn compress(text: &[u8], level: Compression) -> Bytes {
    finish_gzip(GzEncoder::new(Vec::new(), level), text)
}

fn finish_gzip(mut encoder: GzEncoder<Vec<u8>>, text: &[u8]) -> Bytes {
    let written = encoder.write_all(text).and_then(|()| encoder.finish());
    written.expect("a vector takes all bytes").into()
}

/// A response with a text, which may be compressed.
pub(crate) fn text_response(body: Bytes, content_type: &'static str) -> Response {
    let coding = MAGIC_NUMBERS.iter().find(|(_, magic)| body.starts_with(magic));
    let mut response = Response::new(Body::from(body));
    let headers = response.headers_mut();
    headers.reserve(USUAL_HEADERS);
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    // So a cache does not give a compressed response to other clients.
    headers.insert(header::VARY, HeaderValue::from_static("Accept-Encoding"));
    if let Some((name, _)) = coding {
        headers.insert(header::CONTENT_ENCODING, HeaderValue::from_static(name));
    }
    response
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use flate2::read::GzDecoder;

    use super::*;

    #[test]
    fn gzip_must_be_accepted() {
        let accepts = |text: &'static str| {
            accepts_gzip(&HeaderMap::from_iter([(header::ACCEPT_ENCODING, HeaderValue::from_static(text))]))
        };
        for text in ["gzip", "gzip, x-gzip, deflate", "br, GZIP;q=0.5", "x-gzip", "gzip; q=1.0", "gzip;x=0"] {
            assert!(accepts(text), "{text}");
        }
        for text in ["", "identity", "*", "gzip;q=0", "gzip ; Q=0.000, br", "gzipped"] {
            assert!(!accepts(text), "{text}");
        }
        assert!(!accepts_gzip(&HeaderMap::new()));
    }

    #[test]
    fn pages_are_compressed_only_between_both_limits() {
        let lengths = [ZSTD_BYTES_MIN - 1, ZSTD_BYTES_MIN, ZSTD_BYTES_MAX, ZSTD_BYTES_MAX + 1];
        let is_compressed = lengths.map(|bytes| PageCoding::Zstd.encode(vec![b'a'; bytes]).len() < bytes);
        assert_eq!(is_compressed, [false, true, true, false]);
    }

    #[test]
    fn p11_compressed_page_holds_no_more_memory_than_its_length() {
        let body = PageCoding::Zstd.encode(vec![b'a'; 1 << 20]);
        assert!(body.capacity() < 1_000, "{} bytes for {}", body.capacity(), body.len());
    }

    #[test]
    fn p10_compressed_page_does_not_depend_on_earlier_ones() {
        let text = (0..5_000).flat_map(|n| format!("{n},").into_bytes()).collect::<Vec<_>>();
        let [first, second] = [(); 2].map(|()| PageCoding::Zstd.encode(text.clone()));
        assert_eq!(first, second);
        assert_eq!(zstd::decode_all(&second[..]).unwrap(), text);
    }

    async fn numbers(count: u32, accepts_gzip: bool, bytes_max: usize) -> Option<Bytes> {
        let mut list = ListWriter::new(accepts_gzip, bytes_max);
        for n in 0..count {
            write!(list.text(), "{n:100},").unwrap();
            list.end_entry().await?;
            assert_eq!(list.text().last(), Some(&b','));
            assert!(!accepts_gzip || list.text().len() <= CHUNK_BYTES);
        }
        list.finish()
    }

    #[tokio::test]
    async fn p11_limit_of_a_list_counts_what_is_sent() {
        assert_eq!(numbers(1, true, 101).await.unwrap(), format!("{:100},", 0));
        for count in [100, 2_000] {
            let plain = numbers(count, false, usize::MAX).await.unwrap();
            let (body, mut text) = (numbers(count, true, plain.len() / 5).await.unwrap(), Vec::new());
            GzDecoder::new(&body[..]).read_to_end(&mut text).unwrap();
            assert_eq!(text, plain);
            assert!(numbers(count, true, body.len() - 1).await.is_none());
            assert!(numbers(count, false, plain.len() - 1).await.is_none());
        }
        assert!(numbers(u32::MAX, true, 100).await.is_none(), "it ends early");
    }

    #[test]
    fn only_long_texts_are_compressed() {
        let encoding = |body: Bytes| {
            let response = text_response(body, "text/plain");
            response.headers().get(header::CONTENT_ENCODING).cloned()
        };
        let (short, long) = (vec![b'a'; TEXT_BYTES_MIN - 1], vec![b'a'; TEXT_BYTES_MIN]);
        for (text, accepts_gzip) in [(&short, true), (&long, false)] {
            let body = text_body(text.clone(), accepts_gzip);
            assert_eq!((&body[..], encoding(body.clone())), (&text[..], None));
        }
        let (body, mut text) = (text_body(long.clone(), true), Vec::new());
        GzDecoder::new(&body[..]).read_to_end(&mut text).unwrap();
        assert_eq!((text, body.len() < 100), (long, true));
        assert_eq!(encoding(body), Some(HeaderValue::from_static("gzip")));
    }
}
