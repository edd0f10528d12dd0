//! What holds for every stream of HTTP/2 frames. For unit tests and `scripts/long/fuzz`.

use futures_util::FutureExt;
use tokio::io::AsyncReadExt;

use super::*;
use crate::fuzz::in_parts;

pub(super) const LIST: &[u8] = b"10.0.0.1:7900,10.0.0.2:7900";

/// Flags of a frame, and what they add before and after its headers. The padding looks like an unfinished header.
pub(super) const ADDED: [(u8, &[u8], &[u8]); 4] = [
    (0, &[], &[]),
    (PRIORITY, &[0x41; PRIORITY_BYTES], &[]),
    (PADDED, &[3], &[0x41, 16, b',']),
    (PADDED | PRIORITY, &[3, 0, 0, 0, 0, 16], &[0x41, 16, b',']),
];

/// A text after its length.
pub(super) fn text(text: &[u8]) -> Vec<u8> {
    let mut bytes = vec![text.len().min(0x7f) as u8];
    if let Some(mut rest) = text.len().checked_sub(0x7f) {
        while rest >= 0x80 {
            bytes.push(HIGH | rest as u8);
            rest >>= 7;
        }
        bytes.push(rest as u8);
    }
    bytes.extend(text);
    bytes
}

pub(super) fn frame(kind: u8, flags: u8, payload: &[u8]) -> Vec<u8> {
    let [_, a, b, c] = (payload.len() as u32).to_be_bytes();
    [&[a, b, c, kind, flags, 0, 0, 0, 1][..], payload].concat()
}

/// The frames of a request. `size` limits how many bytes of the headers are in one frame.
pub(super) fn request(headers: &[u8], size: usize, (flags, before, after): (u8, &[u8], &[u8])) -> Vec<u8> {
    let mut parts = headers.chunks(size);
    let first = [before, parts.next().unwrap_or_default(), after].concat();
    let others = parts.flat_map(|part| frame(CONTINUATION, 0, part));
    frame(HEADERS, flags, &first).into_iter().chain(others).collect()
}

/// All forms of headers that a client can send. Most of them contain a list, but it is the authority only in the
/// first ones.
pub(super) fn headers(authority: &[u8]) -> Vec<Vec<u8>> {
    let named = |first: u8, name: &[u8], value: &[u8]| [vec![first], text(name), text(value)].concat();
    let known = |name: &[u8], value: &[u8]| [name, &text(value)].concat();
    vec![
        named(0x40, AUTHORITY, authority),
        named(0x00, AUTHORITY, authority),
        named(0x10, AUTHORITY, authority),
        known(&[0x41], authority),
        known(&[0x01], authority),
        known(&[0x11], authority),
        // The length of this text takes three bytes.
        known(&[0x41], &[authority, &b",a".repeat(150)].concat()),
        named(0x40, b"a", AUTHORITY),
        named(0x40, b"authority:", LIST),
        named(0x00, b"forwarded", LIST),
        named(0x10, b"b", b""),
        // Known names, one of them in the table of the connection.
        known(&[0x44], LIST),
        known(&[0x7f, 0x80, 0x01], LIST),
        known(&[0x0f, 0x2f], LIST),
        // Known headers, and changes of the table's size.
        vec![0x81, 0x82],
        vec![0xff, 0x80, 0x01],
        vec![0x20, 0x3f, 0xe1, 0x1f],
        // The filter does not decode compressed texts.
        [&[0x41, HIGH | LIST.len() as u8][..], LIST].concat(),
        [&[0x40, HIGH | AUTHORITY.len() as u8][..], AUTHORITY, &text(LIST)].concat(),
    ]
}

/// What the filter returns if a client's bytes arrive in parts of these sizes, again and again.
pub(super) fn filtered(sent: &[u8], sizes: &[usize]) -> Vec<u8> {
    let (mut filter, mut read) = (AuthorityFilter::new(in_parts(sent, sizes)), Vec::new());
    filter.read_to_end(&mut read).now_or_never().expect("all parts have arrived").expect("no part fails");
    read
}

pub fn seeds() -> Vec<Vec<u8>> {
    let forms = headers(LIST).into_iter().zip(ADDED.into_iter().cycle());
    forms.map(|(header, added)| [vec![0; PREFACE_BYTES], request(&header, 20, added)].concat()).collect()
}

/// The filter changes only separators, and the same ones in parts of any sizes.
pub fn check(sent: &[u8], sizes: &[usize]) {
    let read = filtered(sent, sizes);
    assert_eq!(read, filtered(sent, &[sent.len()]), "the parts make no difference");
    assert_eq!(sent.len(), read.len());
    assert!(sent.iter().zip(&read).all(|(sent, read)| sent == read || (b":[]%".contains(sent) && *read == b'.')));
}
