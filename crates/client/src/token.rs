//! A token, and the file in which another program renews it.
//!
//! The file is read for each request, by its path. That costs microseconds, and misses no change: Kubernetes swaps a
//! link to the directory, and a new token can have the size and the time of the old one.
//!
//! The Python SDK has the same rules (`sdk/python/src/rollcall_client/_core/token.py`).

use std::fmt;
use std::fs;
use std::io;
use std::path::{self, Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use reqwest::header::HeaderValue;
use rollcall_text_file as text_file;

use crate::error::BuildError;

/// More than the headers of a request can carry.
const FILE_BYTES_MAX: usize = 64 << 10;

/// A bearer token that may change while the program runs. Clones share it.
#[derive(Clone)]
pub struct Token(Arc<Shared>);

struct Shared {
    last: Mutex<Arc<str>>,
    file: Option<TokenFile>,
    was_accepted: AtomicBool,
}

struct TokenFile {
    path: PathBuf,
    read: fn(&Path) -> Option<String>,
}

impl Token {
    /// A token that never changes.
    pub fn fixed(token: &str) -> Self {
        Self::new(token, None)
    }

    /// The token in a file. While that is missing or has no token later, the last one stays. A pipe is read only once.
    ///
    /// # Errors
    /// If the file cannot be read now, or has anything else than one token.
    pub fn from_file(path: &Path) -> io::Result<Self> {
        Ok(Self::renewed_in(&read(path)?, path, |path| read(path).ok()))
    }

    /// As [`Self::from_file`], for a program that reads the file in its own way, and has found `first` there.
    pub fn renewed_in(first: &str, path: &Path, read: fn(&Path) -> Option<String>) -> Self {
        // The program may change its directory. Links stay in the path, because they may change too.
        let path = path::absolute(path).unwrap_or_else(|_| path.to_owned());
        let is_pipe = fs::metadata(&path).is_ok_and(|found| !found.is_file());
        Self::new(first, (!is_pipe).then_some(TokenFile { path, read }))
    }

    fn new(first: &str, file: Option<TokenFile>) -> Self {
        Self(Arc::new(Shared { last: Mutex::new(first.into()), file, was_accepted: AtomicBool::new(false) }))
    }

    pub(crate) fn path(&self) -> Option<&Path> {
        self.0.file.as_ref().map(|file| &*file.path)
    }

    /// The token for the next request.
    pub fn current(&self) -> Arc<str> {
        // Held during the read, so that a slow reader cannot bring an older token back.
        let mut last = self.0.last.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(TokenFile { path, read }) = &self.0.file
            && fs::metadata(path).is_ok_and(|found| found.is_file() && found.len() <= FILE_BYTES_MAX as u64)
            && let Some(token) = read(path).filter(|token| is_token(token))
        {
            *last = token.into();
        }
        last.clone()
    }

    /// The token with which to repeat a refused request, if there is another one by now.
    pub fn instead_of(&self, refused: &str) -> Option<Arc<str>> {
        Some(self.current()).filter(|token| **token != *refused)
    }

    /// Notes that a request succeeded.
    pub fn note_accepted(&self) {
        self.0.was_accepted.store(true, Ordering::Relaxed);
    }

    /// Whether to wait for another token after a refusal. A file whose token has never worked is more likely the wrong
    /// one, and the user must learn that.
    pub fn may_be_renewed(&self) -> bool {
        self.0.file.is_some() && self.0.was_accepted.load(Ordering::Relaxed)
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Token").field("file", &self.0.file.as_ref().map(|file| &file.path)).finish_non_exhaustive()
    }
}

/// The value of the header `Authorization`. None if a header cannot carry the token.
pub(crate) fn authorization(token: &str) -> Option<HeaderValue> {
    // As bytes, because a proxy may want a token beyond ASCII, which `from_str` refuses.
    let mut value = HeaderValue::from_bytes(format!("Bearer {token}").as_bytes()).ok()?;
    value.set_sensitive(true);
    Some(value)
}

fn is_token(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_graphic())
}

fn read(path: &Path) -> io::Result<String> {
    let text = text_file::read_within(path, FILE_BYTES_MAX)?;
    let fault = match text_file::trim_secret(&text) {
        "" => "it is empty",
        token if is_token(token) => return Ok(token.to_owned()),
        _ => "it must have one token and nothing else",
    };
    Err(io::Error::new(io::ErrorKind::InvalidData, fault))
}

/// What a builder was given. It reads a file only when it builds the client.
#[derive(Clone, Debug)]
pub(crate) enum GivenToken {
    Token(Token),
    File(PathBuf),
}

impl GivenToken {
    pub(crate) fn open(self) -> Result<Token, BuildError> {
        let token = match self {
            Self::Token(token) => token,
            Self::File(path) => Token::from_file(&path).map_err(|source| BuildError::TokenFile { path, source })?,
        };
        authorization(&token.current()).ok_or(BuildError::Header { what: "token", header: "Authorization" })?;
        Ok(token)
    }
}
