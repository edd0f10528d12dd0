//! Reads the token of a request. Clients have it in their URL as a password, and send it as `Basic`. The name before
//! it is anything.

use axum::http::{HeaderMap, Uri};
use rollcall_node::bearer;
use zeroize::Zeroizing;

use crate::http::basic_password;

pub(super) fn credential(headers: &HeaderMap, _: &Uri) -> Option<Zeroizing<String>> {
    bearer(headers).or_else(|| basic_password(headers))
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::http::{HeaderValue, header};
    use base64::Engine;
    use base64::engine::general_purpose::STANDARD;

    #[test]
    fn credential_reads_basic_and_bearer_tokens() {
        let token_in = |text: &str| {
            let headers = HeaderMap::from_iter([(header::AUTHORIZATION, HeaderValue::from_str(text).unwrap())]);
            credential(&headers, &Uri::from_static("/eureka/apps")).map(|token| token.to_string())
        };
        let basic = |text: &str| format!("Basic {}", STANDARD.encode(text));
        for text in ["Bearer rctoken-1-2", &basic("any:rctoken-1-2"), &basic(":rctoken-1-2")] {
            assert_eq!(token_in(text).as_deref(), Some("rctoken-1-2"), "{text}");
        }
        for text in ["", "rctoken-1-2", "Digest a", "Basic !", &basic("rctoken-1-2"), &basic("any:")] {
            assert_eq!(token_in(text), None, "{text}");
        }
    }
}
