//! The limit for one answer of Consul, Docker or Kubernetes.

use reqwest::Response;
use serde::Deserialize;

/// A service with 10,000 instances in Consul, or a page of the largest EndpointSlices, takes some ten megabytes.
pub(crate) const ANSWER_BYTES_MAX: usize = 128 << 20;

/// An error message is shown in one line.
const REFUSAL_CHARS_MAX: usize = 300;

#[derive(Debug, thiserror::Error)]
pub(crate) enum ReadError {
    #[error("the answer is larger than the limit of {} MiB", ANSWER_BYTES_MAX >> 20)]
    TooLarge,
    #[error(transparent)]
    Transport(reqwest::Error),
}

pub(crate) async fn read(mut response: Response) -> Result<Vec<u8>, ReadError> {
    if response.content_length().is_some_and(|length| length > ANSWER_BYTES_MAX as u64) {
        return Err(ReadError::TooLarge);
    }
    // One growing buffer would take up to three times the answer while it moves.
    let (mut chunks, mut length) = (Vec::new(), 0);
    while let Some(chunk) = response.chunk().await.map_err(ReadError::Transport)? {
        length += chunk.len();
        if length > ANSWER_BYTES_MAX {
            return Err(ReadError::TooLarge);
        }
        chunks.push(chunk.to_vec());
    }
    Ok(chunks.concat())
}

/// Docker's form of an error. Consul sends plain text.
#[derive(Deserialize)]
struct JsonRefusal {
    message: String,
}

/// The beginning of the message in an answer with an error status, as one line.
pub(crate) async fn refusal(response: Response) -> String {
    let status = response.status();
    let body = read(response).await.unwrap_or_default();
    let body = serde_json::from_slice(&body).map_or(body, |JsonRefusal { message }| message.into_bytes());
    let start = body.trim_ascii().chunks(4 * REFUSAL_CHARS_MAX).next();
    match start.map(String::from_utf8_lossy) {
        None => status.canonical_reason().unwrap_or("no reason is given").to_owned(),
        Some(text) => text.replace(char::is_control, " ").chars().take(REFUSAL_CHARS_MAX).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn refusal_shows_the_message_of_json_and_other_text_as_it_is() {
        let cases = [(r#"{"message":"no \"a\"\nhere"}"#, r#"no "a" here"#), ("ACL not found\n", "ACL not found")];
        for (body, shown) in cases {
            assert_eq!(refusal(http::Response::new(body).into()).await, shown);
        }
    }
}
