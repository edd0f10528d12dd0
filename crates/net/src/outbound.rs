//! HTTP clients for the services that an operator configures.

use std::sync::Arc;

use reqwest::{Client, ClientBuilder, Url};
use rollcall_names::Resolver;

use crate::address::is_loopback;

/// An HTTP client for one service whose URL the operator configured. It ignores the environment's proxy if the
/// service is on this machine. An https URL stays https: the client follows no redirect to http.
pub fn http_client_for(url: &str) -> ClientBuilder {
    let url = Url::parse(url).ok();
    let is_secure = url.as_ref().is_some_and(|url| url.scheme() == "https");
    let client = Client::builder().dns_resolver(Arc::new(Resolver::default())).https_only(is_secure);
    let client = client.user_agent(concat!("rollcall/", env!("CARGO_PKG_VERSION")));
    if url.as_ref().is_some_and(is_local_url) { client.no_proxy() } else { client }
}

/// Whether a URL leads to this machine.
pub fn is_local_url(url: &Url) -> bool {
    url.host_str().is_some_and(|host| is_loopback(host.trim_start_matches('[').trim_end_matches(']')))
}

#[cfg(test)]
mod tests {
    use std::io::ErrorKind;
    use std::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn https_client_does_not_follow_redirects_to_http() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        let http = format!("http://{}/", listener.local_addr().unwrap());
        let client = http_client_for("https://issuer.example/keys").tls_certs_only([]).build().unwrap();
        assert!(client.get(&http).send().await.is_err());
        assert_eq!(listener.accept().unwrap_err().kind(), ErrorKind::WouldBlock, "the client did not connect");
    }
}
