//! No body takes more memory than its share, whatever its shape and its route.

use bytes::Bytes;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use reqwest::Method;
use rollcall_api::json::TreeSize;
use serde_json::json;

use crate::body_memory::{peak, send};
use crate::federation::FakeCluster;
use crate::node::Node;

const SEED: u64 = 1;

/// What the manual allows for one parsed body, and twice as much for the messages of another cluster.
const PARSED_BYTES_MAX: usize = 48 << 20;

/// For the connection, the response, and what a node does meanwhile.
const OTHER_BYTES_MAX: usize = 3 << 20;

/// Where a frame takes a shape as JSON, and where it takes one inside a string.
const HOLE: &str = "@@";
const HOLE_IN_STRING: &str = "%%";

/// Bodies that bring a shape past the first checks of the routes whose paths end so. Each route also gets bare shapes.
const FRAMES: &[(&str, &str)] = &[
    ("/api/heartbeats", r#"{"leases":@@}"#),
    ("/api/heartbeats", r#"{"reports":[{"lease_id":1,"metadata":{"m":@@}}]}"#),
    ("/services/register", r#"{"id":"a","name":"n","url":"http://a","metadata":{"m":@@}}"#),
    ("/api/sources", r#"{"registration":{"name":"n","url":"http://a"},"a2a":"{\"security\":[%%]}"}"#),
    (
        "/api/sources",
        r#"{"registration":{"id":"a","name":"n","url":"http://a"},"mcp":{"transport":"sse","tools":["{\"name\":\"t\",\"inputSchema\":%%}"]}}"#,
    ),
    ("/a2a/agents", r#"{"name":"n","url":"http://a","capabilities":{"c":@@}}"#),
    ("/agents", r#"{"name":"n","description":"d","url":"http://a","skills":[{"id":"s","input_schema":{"s":@@}}]}"#),
    ("/v1/agents", r#"{"agent":{"capabilities":[{"producedEvents":[{"payloadSchema":{"s":@@}}]}]}}"#),
    (
        "/mcp",
        r#"{"jsonrpc":"2.0","id":1,"method":"tools/call","params":{"name":"find_agents","arguments":{"a":@@}}}"#,
    ),
    (
        "/klp/messages",
        r#"{"messages":[{"payload":{"action":"resync_entry","service":{"id":"a","name":"n","url":"http://a","status":"active","revision":1,"registered_at":"2026-01-01T00:00:00Z","capabilities":[{"name":"c","input_schema":{"s":@@}}]}}}]}"#,
    ),
    ("/discovery:endpoints", r#"{"resource_names":@@}"#),
];

#[derive(Clone, Copy, Debug)]
enum Shape {
    TinyValues,
    DeepLists,
    DeepObjects,
    Wide,
    /// Each path to a value repeats the name.
    LongName,
    Xml,
}

impl Shape {
    const ALL: [Self; 6] =
        [Self::TinyValues, Self::DeepLists, Self::DeepObjects, Self::Wide, Self::LongName, Self::Xml];

    /// A text of about so many bytes.
    fn text(self, bytes: usize, random: &mut SmallRng) -> String {
        let levels = random.random_range(8..90);
        let nested = |open: &str, close: &str| [open.repeat(levels), "0".to_owned(), close.repeat(levels)].concat();
        let list =
            |item: &str, bytes: usize| format!("[{}{item}]", format!("{item},").repeat(bytes / (item.len() + 1)));
        match self {
            Self::TinyValues => list("0", bytes),
            Self::DeepLists => list(&nested("[", "]"), bytes),
            Self::DeepObjects => list(&nested(r#"{"":"#, "}"), bytes),
            Self::Wide => {
                let members: String = (0..bytes / 10).map(|n| format!(r#""{n:05x}":0,"#)).collect();
                format!(r#"{{{members}"":0}}"#)
            }
            Self::LongName => format!(r#"{{"{}":{}}}"#, "n".repeat(bytes), list(&nested("[", "]"), 500)),
            Self::Xml => {
                let elements: String = (0..bytes / 21).map(|n| format!("<e{n:05x}><a/></e{n:05x}>")).collect();
                format!("<instance>{elements}</instance>")
            }
        }
    }

    /// A body of at most so many bytes.
    fn body(self, frame: &str, bytes_max: usize, random: &mut SmallRng) -> Bytes {
        let mut bytes = bytes_max;
        loop {
            bytes = bytes * 15 / 16;
            let text = self.text(bytes, random);
            let body = match frame.contains(HOLE) {
                true => frame.replace(HOLE, &text),
                false => frame.replace(HOLE_IN_STRING, &text.replace('"', "\\\"")),
            };
            if body.len() <= bytes_max {
                return body.into();
            }
            bytes = bytes * bytes_max / body.len();
        }
    }
}

/// The limit of a route, as its refusal of a longer body names it.
async fn bytes_max(node: &Node, method: &Method, path: &str) -> usize {
    for bytes in [300 << 10, 5 << 20] {
        let refusal = send(node, method, path, vec![b' '; bytes].into()).await.body.to_string();
        if let Some((_, rest)) = refusal.split_once("the body is larger than ") {
            return rest.split(' ').next().and_then(|number| number.parse().ok()).expect("a number");
        }
    }
    panic!("{method} {path} names no limit: does the request get as far as its body?");
}

/// The routes that take a body, with an example for each parameter. The node writes its document from the table of
/// endpoints. A path below `/ns` has the same handler as the path without it.
async fn routes(node: &Node) -> Vec<(Method, String)> {
    let document = node.get("/openapi.json").await.body;
    let mut routes = Vec::new();
    for (path, operations) in document["paths"].as_object().expect("paths") {
        let segments = path.split('/').map(|segment| match segment {
            // Members have numbers, and tokens have 16 digits.
            "{id}" => "0000000000000001",
            _ if segment.starts_with('{') => "a",
            _ => segment,
        });
        let example = segments.collect::<Vec<_>>().join("/");
        let operations = operations.as_object().expect("operations").iter();
        let with_body = operations.filter(|(_, it)| !it["requestBody"].is_null() && !path.starts_with("/ns/"));
        routes
            .extend(with_body.map(|(method, _)| (method.to_uppercase().parse().expect("a method"), example.clone())));
    }
    routes
}

#[tokio::test]
async fn p11_no_body_takes_more_memory_than_its_share() {
    let node = Node::start().await;
    FakeCluster::add_to(&node, json!({})).await;
    let mut random = SmallRng::seed_from_u64(SEED);
    let (routes, mut faults) = (routes(&node).await, Vec::new());
    assert!(routes.len() > 50, "only {} routes take a body", routes.len());
    for (method, path) in routes {
        let route_bytes_max = bytes_max(&node, &method, &path).await;
        let parsed_bytes_max = if path.starts_with("/klp") { 2 * PARSED_BYTES_MAX } else { PARSED_BYTES_MAX };
        let frames = FRAMES.iter().filter(|(end, _)| path.ends_with(end)).map(|(_, frame)| *frame);
        for (frame, shape) in frames.chain([HOLE]).flat_map(|frame| Shape::ALL.map(|shape| (frame, shape))) {
            let mut bytes = route_bytes_max;
            loop {
                let body = shape.body(frame, bytes, &mut random);
                let (used, answered) = peak(send(&node, &method, &path, body.clone())).await;
                let values = match shape {
                    Shape::Xml => body.len() * 128,
                    _ if frame.contains(HOLE_IN_STRING) => body.len() * 144,
                    _ => TreeSize::of(&body).bytes,
                };
                let canonical = if path.starts_with("/klp") { 8 * body.len() } else { 0 };
                let parsed = (2 * (values + body.len()) + canonical).min(parsed_bytes_max);
                // Beside its tree, a body is in memory as text, as a command, and in the log.
                let allowed = parsed + 3 * body.len() + OTHER_BYTES_MAX;
                if used > allowed || answered.status >= 500 {
                    let (length, status) = (body.len(), answered.status);
                    faults.push(format!(
                        "{method} {path}, {length} bytes of {shape:?} in {frame}: {status}, {used} of {allowed} bytes"
                    ));
                }
                // A body that is refused for its values costs nothing. The worst one is just small enough.
                let refusal = answered.body.to_string();
                let mib = refusal.split_once("it could take ").and_then(|(_, rest)| rest.split(' ').next());
                bytes = match mib.and_then(|mib| mib.parse::<usize>().ok()) {
                    Some(mib) => body.len() * parsed_bytes_max / (mib << 20),
                    None if answered.code() == "card_too_large" && bytes > 200_000 && path == "/api/sources" => {
                        200_000
                    }
                    None => break,
                };
            }
        }
    }
    assert!(faults.is_empty(), "with the seed {SEED}:\n{}", faults.join("\n"));
}
