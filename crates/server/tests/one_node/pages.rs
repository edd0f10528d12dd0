//! The web pages, requested as by a browser.

use std::collections::BTreeSet;

use reqwest::header::{
    ACCEPT, ACCESS_CONTROL_ALLOW_ORIGIN, ACCESS_CONTROL_REQUEST_METHOD, AUTHORIZATION, CACHE_CONTROL, CONNECTION,
    ETAG, HeaderName, IF_NONE_MATCH, ORIGIN, UPGRADE,
};
use reqwest::{Method, RequestBuilder, StatusCode};

use crate::auth::{operations, start_with_auth_and};
use crate::hosts::allowing_origins;
use crate::node::{Node, answer};

/// The `Accept` header of a browser that opens a page.
const BROWSER: &str = "text/html,application/xhtml+xml,application/xml;q=0.9,*/*;q=0.8";

/// The console imports these when it needs them.
const VIEWS: [&str; 10] = [
    "overview.js",
    "services.js",
    "service.js",
    "instance.js",
    "changes.js",
    "sources.js",
    "nodes.js",
    "alerts.js",
    "clusters.js",
    "access.js",
];

/// What a text names between `before` and a quotation mark.
fn named<'t>(text: &'t str, before: &str) -> Vec<&'t str> {
    text.split(before).skip(1).filter_map(|rest| rest.split('"').next()).collect()
}

#[tokio::test]
async fn pages_run_only_their_own_scripts() {
    let node = Node::start().await;
    let get =
        async |path: &str| node.request(Method::GET, path).header(ACCEPT, BROWSER).send().await.expect("an answer");
    for page in ["/", "/docs"] {
        let answer = get(page).await;
        assert_eq!(answer.status(), 200, "{page}");
        let header = |name: &str| answer.headers()[name].to_str().expect("it is text").to_owned();
        assert_eq!(header("content-type"), "text/html; charset=utf-8");
        assert_eq!(header("x-content-type-options"), "nosniff");
        let policy = header("content-security-policy");
        assert!(policy.contains("default-src 'none'") && policy.contains("script-src 'self'"), "{policy}");
        let text = answer.text().await.expect("it is text");
        assert!(!text.contains("<script>") && !text.contains("<style>"), "{page} has something inline");
        let links = ["stylesheet", "modulepreload"].map(|kind| named(&text, &format!(" rel=\"{kind}\" href=\"")));
        let parts = [named(&text, " src=\""), links.concat()].concat();
        assert!(
            parts.iter().all(|part| part.starts_with("pages/")),
            "a proxy may serve {page} below a path: {parts:?}"
        );
        let mut open: Vec<String> = parts.iter().map(|part| part.replace("pages/", "")).collect();
        if page == "/" {
            open.extend(VIEWS.map(str::to_owned));
        }
        let mut known = BTreeSet::new();
        while let Some(part) = open.pop() {
            if !known.insert(part.clone()) {
                continue;
            }
            let answer = get(&format!("/pages/{part}")).await;
            assert_eq!(answer.status(), 200, "{page} needs {part}");
            let media = answer.headers()["content-type"].to_str().expect("it is text");
            let wanted = if part.ends_with(".css") { "text/css" } else { "text/javascript" };
            assert!(media.starts_with(wanted), "{part} is {media}");
            let text = answer.text().await.expect("it is text");
            open.extend(named(&text, " from \"./").into_iter().map(str::to_owned));
        }
        assert!(known.contains("common.js") && known.contains("style.css"), "{known:?}");
    }
    let unknown = node.get("/pages/none.js").await;
    assert_eq!((unknown.status, unknown.code()), (404, "no_such_route"));
}

#[tokio::test]
async fn browser_gets_each_file_of_the_pages_once() {
    let node = Node::start().await;
    // The second address is what `/docs/` names.
    for path in ["/pages/style.css", "/docs/pages/style.css"] {
        let first = node.request(Method::GET, path).send().await.expect("an answer");
        let tag = first.headers()[ETAG].clone();
        assert!(first.text().await.expect("it is text").contains("color-scheme"));
        let second = node.request(Method::GET, "/pages/style.css").header(IF_NONE_MATCH, tag);
        let second = second.send().await.expect("an answer");
        assert_eq!(second.status(), 304);
        assert_eq!(second.headers()["cache-control"], "no-cache");
    }
}

/// A response can depend on its caller. So no cache may answer instead of the node, and only pages of allowed origins
/// may read the response.
#[tokio::test]
async fn every_response_forbids_caches_and_names_an_allowed_origin() {
    let (node, admin) = start_with_auth_and(allowing_origins("http://localhost:3000")).await;
    let origins = [("http://localhost:3000", true), ("http://elsewhere.test", false)];
    let check = async |request: RequestBuilder, what: &str| {
        for (origin, is_allowed) in origins {
            let request = request.try_clone().expect("it has no body").header(ORIGIN, origin);
            let answered = request.send().await.expect("an answer");
            let header =
                |name: HeaderName| answered.headers().get(name).map(|value| value.to_str().expect("it is text"));
            assert!(matches!(header(CACHE_CONTROL), Some("no-store" | "no-cache")), "{what}: {answered:?}");
            assert_eq!(header(ACCESS_CONTROL_ALLOW_ORIGIN), is_allowed.then_some(origin), "{what}: {answered:?}");
        }
    };
    for (method, path) in operations() {
        let what = format!("{method} {path}");
        let preflight = node.request(Method::OPTIONS, &path).header(ACCESS_CONTROL_REQUEST_METHOD, method.as_str());
        let allowed = preflight.try_clone().expect("it has no body").header(ORIGIN, origins[0].0);
        assert_eq!(allowed.send().await.expect("an answer").status(), StatusCode::OK, "{what}");
        check(preflight, &what).await;
        // Without a token, most responses are errors.
        check(node.request(method.clone(), &path), &what).await;
        if method == Method::GET {
            check(node.request(method, &path).bearer_auth(&admin), &what).await;
        }
    }
}

#[tokio::test]
async fn offer_to_upgrade_is_ignored_and_admits_no_foreign_page() {
    let node = Node::start().await;
    let read =
        |offer: &str| node.request(Method::GET, "/api/services").header(CONNECTION, "upgrade").header(UPGRADE, offer);
    for offer in ["h2c", "TLS/1.0, h2c"] {
        assert_eq!(answer(read(offer)).await.status, 200, "{offer}");
    }
    for offer in ["h2c", "websocket", "h2c, WebSocket/13"] {
        let answered = answer(read(offer).header(ORIGIN, "http://elsewhere.test")).await;
        assert_eq!((answered.status, answered.code()), (403, "foreign_origin"), "{offer}");
    }
}

#[tokio::test]
async fn root_returns_json_to_programs() {
    let node = Node::start().await;
    let response = node.request(Method::GET, "/").header(ACCEPT, "application/json").send().await.expect("an answer");
    assert_eq!(response.headers()["content-type"], "application/json");
    let response = node.request(Method::GET, "/").header(AUTHORIZATION, "Bearer x").send().await.expect("an answer");
    assert_eq!(response.headers()["content-type"], "application/json");
    // A client that accepts anything gets the page, and so does a browser with credentials.
    for accept in ["*/*", BROWSER] {
        let shown = node.request(Method::GET, "/").header(ACCEPT, accept).send().await.expect("an answer");
        assert_eq!(shown.headers()["content-type"], "text/html; charset=utf-8", "{accept}");
    }
}
