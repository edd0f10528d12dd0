//! Web pages. They are static files, and get their data by the API, like every other client.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use axum::extract::{FromRequestParts, Request, State};
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Redirect, Response};
use bytes::Bytes;
use rollcall_api::Problem;
use rollcall_node::{Load, Node};
use xxhash_rust::xxh3::xxh3_64;

use super::{NoSettings, ProtocolContext, soorma};
use crate::http::{
    Access, Endpoint, Failure, Path, Protocol, RequestCaller, accepts_gzip, compressed_body, routes, text_response,
};

pub(crate) type Settings = NoSettings;

pub(crate) fn protocol(_: &Settings, _: &mut ProtocolContext<'_>) -> Protocol {
    Protocol {
        endpoints: vec![
            Endpoint(Access::Open, Load::Read, routes!(root)),
            Endpoint(Access::Open, Load::Read, routes!(docs)),
            Endpoint(Access::Open, Load::Read, routes!(page_file)),
            Endpoint(Access::Open, Load::Read, routes!(docs_file)),
        ],
        tags: &[("pages", "Web pages")],
        ..Protocol::default()
    }
}

/// Scripts and styles come only from this server, and nothing is inline. So no text of a registration can run as a
/// script.
const POLICY: HeaderValue = HeaderValue::from_static(
    "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; base-uri 'none'; form-action 'none'; \
     frame-ancestors 'none'; require-trusted-types-for 'script'",
);

const HTML: &str = "text/html; charset=utf-8";
const STYLE: &str = "text/css; charset=utf-8";
const SCRIPT: &str = "text/javascript; charset=utf-8";

/// A page, or a part of one.
#[derive(Clone, Copy)]
struct File {
    name: &'static str,
    media: &'static str,
    text: &'static str,
}

macro_rules! files {
    ($($media:ident: $($name:literal)+;)+) => {
        [$($(File { name: $name, media: $media, text: include_str!(concat!("pages/", $name)) }),+),+]
    };
}

const PAGES: [File; 2] = files! { HTML: "index.html" "docs.html"; };

const PARTS: &[File] = &files! {
    STYLE: "style.css";
    SCRIPT:
        "access.js" "alerts.js" "api.js" "attention.js" "bindings.js" "changes.js" "checks.js" "clusters.js"
        "common.js" "connection.js" "console.js" "dialog.js" "differences.js" "docs.js" "dom.js" "down.js"
        "early.js" "filters.js" "goto.js" "hosts.js" "identity.js" "instance.js" "log.js" "maintenance.js"
        "marks.js" "members.js" "nodes.js" "orders.js" "overview.js" "parts.js" "quorum.js" "rail.js"
        "registration.js" "schema.js" "search.js" "service.js" "services.js" "session.js" "signin.js" "sources.js"
        "stream.js" "sync.js" "tenants.js" "tools.js" "troubled.js" "try.js" "url.js" "visible.js" "why.js" "words.js";
};

/// The module that has the files which it exports. Otherwise a browser would ask for each of them.
const COMMON: &str = "common.js";

/// What browsers get of each file, by its name: the text, and the same text for those that read gzip.
static BODIES: LazyLock<BTreeMap<&str, [Bytes; 2]>> = LazyLock::new(|| {
    let bodies = |file: &File| {
        let text = if file.name == COMMON { join(file.text) } else { file.text.to_owned() };
        let compressed = compressed_body(&text);
        (file.name, [Bytes::from(text), compressed])
    };
    PAGES.iter().chain(PARTS).map(bodies).collect()
});

/// Replaces each line by which a module exports another file by that file. These files import only each other, so they
/// need no imports then.
fn join(module: &str) -> String {
    let mut joined = String::new();
    for line in module.lines() {
        let name = line.strip_prefix("export * from \"./").and_then(|rest| rest.strip_suffix("\";"));
        let file = name.and_then(|name| PARTS.iter().find(|file| file.name == name));
        let text = file.map_or(line, |file| file.text);
        let kept = text.lines().filter(|line| !line.starts_with("import "));
        joined.extend(kept.flat_map(|line| [line, "\n"]));
    }
    joined
}

/// Get the web console
///
/// A client that asks for JSON or sends a token gets the description of Soorma's registry service instead.
#[utoipa::path(
    get, path = "/", tag = "pages", operation_id = "dashboard",
    responses((status = 200, description = "A page", content_type = "text/html", body = String)),
)]
async fn root(State(node): State<Node>, request: Request) -> Result<Response, Failure> {
    if wants_json(request.headers()) {
        let (mut parts, _) = request.into_parts();
        let caller = RequestCaller::from_request_parts(&mut parts, &node).await?;
        return Ok(soorma::root(caller).await);
    }
    Ok(answer(PAGES[0], request.headers()))
}

fn wants_json(headers: &HeaderMap) -> bool {
    let accepts = |media| {
        let accepted = headers.get_all(header::ACCEPT).iter().filter_map(|value| value.to_str().ok());
        accepted.flat_map(|list| list.split(',')).any(|range| range.trim().starts_with(media))
    };
    !accepts("text/html") && (accepts("application/json") || headers.contains_key(header::AUTHORIZATION))
}

/// Read this API's description as a page, and try requests
#[utoipa::path(
    get, path = "/docs", tag = "pages", operation_id = "docs",
    responses((status = 200, description = "A page", content_type = "text/html", body = String)),
)]
async fn docs(headers: HeaderMap) -> Response {
    answer(PAGES[1], &headers)
}

/// Get a script or style sheet of a page
#[utoipa::path(
    get, path = "/pages/{file}", tag = "pages", operation_id = "pagePart",
    params(("file" = String, Path, description = "The file's name")),
    responses(
        (status = 200, description = "A script or a style sheet", content_type = "text/javascript", body = String),
        (status = 404, description = "`no_such_route`", body = Problem),
    ),
)]
async fn page_file(Path(name): Path<String>, headers: HeaderMap) -> Response {
    match PARTS.iter().find(|file| file.name == name) {
        Some(file) => answer(*file, &headers),
        None => Failure::no_route(&format!("/pages/{name}")).into_response(),
    }
}

/// Find a script or style sheet from `/docs/`
///
/// The pages name their parts by relative addresses, because a proxy may serve them below a path. With a slash at the
/// end of `/docs/`, they lead here.
#[utoipa::path(
    get, path = "/docs/pages/{file}", tag = "pages", operation_id = "pagePartOfDocs",
    params(("file" = String, Path, description = "The file's name")),
    responses(
        (status = 308, description = "The same file below `/pages`"),
        (status = 404, description = "`no_such_route`", body = Problem),
    ),
)]
async fn docs_file(Path(name): Path<String>) -> Response {
    match PARTS.iter().find(|file| file.name == name) {
        Some(file) => Redirect::permanent(&format!("../../pages/{}", file.name)).into_response(),
        None => Failure::no_route(&format!("/docs/pages/{name}")).into_response(),
    }
}

/// The file, unless the browser has it already. The browser asks each time, because a node of another version has other
/// files.
fn answer(File { name, media, .. }: File, request: &HeaderMap) -> Response {
    let body = &BODIES[name][usize::from(accepts_gzip(request))];
    let tag = format!("\"{:016x}\"", xxh3_64(body));
    let is_known =
        request.get_all(header::IF_NONE_MATCH).iter().any(|known| known.as_bytes().ends_with(tag.as_bytes()));
    let headers = [
        (header::CONTENT_SECURITY_POLICY, POLICY),
        (header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff")),
        (header::REFERRER_POLICY, HeaderValue::from_static("no-referrer")),
        (header::CACHE_CONTROL, HeaderValue::from_static("no-cache")),
        (header::ETAG, HeaderValue::try_from(tag).expect("digits in quotes are a valid header")),
    ];
    if is_known {
        (StatusCode::NOT_MODIFIED, headers, text_response(Bytes::new(), media)).into_response()
    } else {
        (headers, text_response(body.clone(), media)).into_response()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::fs;
    use std::path::Path;

    use super::*;

    /// Operators open the console over slow lines too. This much gzip takes a second at 1 Mbit/s.
    const BYTES_MAX: usize = 125_000;

    #[test]
    fn pages_have_all_files_and_stay_small() {
        let directory = Path::new("src/protocols/console/pages");
        let files = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
        let files: BTreeSet<String> = files.collect();
        let served = PAGES.iter().chain(PARTS);
        let names: BTreeSet<String> = served.map(|file| file.name.to_owned()).collect();
        assert_eq!(names, files);
        let bytes: usize = BODIES.values().map(|[_, compressed]| compressed.len()).sum();
        assert!(bytes < BYTES_MAX, "the pages have {bytes} bytes");
    }

    /// Browsers refuse the whole module otherwise.
    #[test]
    fn files_of_the_common_module_declare_different_names() {
        let module = std::str::from_utf8(&BODIES[COMMON][0]).unwrap();
        assert!(!module.contains(" from \"./"), "an import or export is left");
        let mut declared = BTreeSet::new();
        for line in module.lines() {
            let line = line.trim_start_matches("export ").trim_start_matches("async ");
            let kinds = ["const ", "let ", "class ", "function ", "function* "];
            let Some(rest) = kinds.iter().find_map(|kind| line.strip_prefix(kind)) else { continue };
            let name = rest.split(|c: char| !c.is_alphanumeric() && c != '_').next().unwrap_or_default();
            assert!(name.is_empty() || declared.insert(name), "two files declare {name}");
        }
        assert!(declared.contains("render"), "{declared:?}");
    }
}
