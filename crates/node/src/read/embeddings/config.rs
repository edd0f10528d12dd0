//! The settings of the embeddings endpoint.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use reqwest::Url;

use crate::secret::Secret;

/// HTTP servers refuse longer headers.
const KEY_BYTES_MAX: u64 = 16 << 10;

/// An OpenAI-compatible endpoint that turns texts into vectors.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EmbeddingsConfig {
    pub(super) url: Url,
    pub(super) model: String,
    pub(super) key_file: Option<PathBuf>,
}

impl EmbeddingsConfig {
    /// Reports each faulty setting with its fault. None if the URL or the model cannot be used.
    pub fn from_settings(
        url: &str,
        model: Option<&str>,
        key_file: Option<&Path>,
        fault: &mut dyn FnMut(&str, &str),
    ) -> Option<Self> {
        let url = endpoint_url(url).inspect_err(|message| fault("embeddings_url", message));
        let model = model.map(str::trim).filter(|model| !model.is_empty());
        if model.is_none() {
            fault("embeddings_url", "needs embeddings_model");
        }
        if let Some(path) = key_file
            && let Err(error) = read_key(path)
        {
            fault("embeddings_key_file", &format!("read {}: {error}", path.display()));
        }
        Some(Self { url: url.ok()?, model: model?.to_owned(), key_file: key_file.map(Path::to_owned) })
    }
}

/// Also accepts a server's address, and the base URL that OpenAI's clients take.
fn endpoint_url(text: &str) -> Result<Url, &'static str> {
    let url = Url::parse(text).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
    let mut url = url.ok_or("must be an http or https URL, such as http://127.0.0.1:11434/v1/embeddings")?;
    if !url.username().is_empty() || url.password().is_some() {
        return Err("must have no user or password: use embeddings_key_file");
    }
    let path = match url.path().trim_end_matches('/') {
        "" => "/v1/embeddings".to_owned(),
        whole if whole.ends_with("/embeddings") => whole.to_owned(),
        base => format!("{base}/embeddings"),
    };
    url.set_path(&path);
    Ok(url)
}

/// Blocks. No error quotes the file.
pub(super) fn read_key(path: &Path) -> io::Result<Secret> {
    let mut file = File::open(path)?.take(KEY_BYTES_MAX);
    let text = Secret::from(rollcall_text_file::read_from(&mut file)?);
    let key = rollcall_text_file::trim_secret(text.expose());
    if key.is_empty() {
        return Err(io::Error::other("the file is empty"));
    }
    if file.limit() == 0 || !key.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err(io::Error::other("the file must have only the key: one word in ASCII, shorter than 16 KiB"));
    }
    Ok(key.to_owned().into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn url_is_completed() {
        for (given, expected) in [
            ("http://a:1", "http://a:1/v1/embeddings"),
            ("http://a/v1/", "http://a/v1/embeddings"),
            ("https://a/v1/embeddings/", "https://a/v1/embeddings"),
            ("https://a/openai/embeddings?api-version=1", "https://a/openai/embeddings?api-version=1"),
        ] {
            assert_eq!(endpoint_url(given).unwrap().as_str(), expected);
        }
    }
}
