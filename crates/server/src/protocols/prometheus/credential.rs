//! Reads the token of a scrape job. Prometheus sends it as `Bearer TOKEN`, as the password of `Basic`, or alone if
//! the job sets no type.

use axum::http::{HeaderMap, header};
use rollcall_node::{TOKEN_PREFIX, bearer, single_header};
use zeroize::Zeroizing;

use crate::http::basic_password;

pub(super) fn credential(headers: &HeaderMap) -> Option<Zeroizing<String>> {
    bearer(headers).or_else(|| basic_password(headers)).or_else(|| {
        let text = single_header(headers, header::AUTHORIZATION.as_str())??.trim();
        (text.starts_with(TOKEN_PREFIX) && !text.contains(' ')).then(|| Zeroizing::new(text.to_owned()))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::http::HeaderValue;
    use base64::Engine;
    use base64::engine::general_purpose::STANDARD;

    #[test]
    fn credential_reads_bearer_basic_and_bare_tokens() {
        let token_in = |text: &str| {
            let headers = HeaderMap::from_iter([(header::AUTHORIZATION, HeaderValue::from_str(text).unwrap())]);
            credential(&headers).map(|token| token.to_string())
        };
        let basic = |text: &str| format!("Basic {}", STANDARD.encode(text));
        for text in ["Bearer rctoken-1-2", "rctoken-1-2", &basic("prometheus:rctoken-1-2"), &basic(":rctoken-1-2")] {
            assert_eq!(token_in(text).as_deref(), Some("rctoken-1-2"), "{text}");
        }
        for text in ["", "Digest a", "a", "Basic !", &basic("rctoken-1-2"), &basic("a:")] {
            assert_eq!(token_in(text), None, "{text}");
        }
    }
}
