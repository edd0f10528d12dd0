//! Finds the card of an A2A agent, by the URL of either.

use http::{Method, StatusCode};
use serde_json::Value;
use url::Url;

use crate::{Http, ReadError, collect, is_huge_document, parse, request, send};

/// The second one is that of A2A before 0.3.
const CARD_PATHS: [&str; 2] = ["/.well-known/agent-card.json", "/.well-known/agent.json"];

/// A JSON object with a name and a URL. Nothing else was checked.
#[derive(Debug)]
pub struct FoundCard {
    pub url: Url,
    pub text: Vec<u8>,
}

#[derive(Debug)]
pub struct NoCard {
    pub cause: ReadError,
    pub tried: Vec<Url>,
}

/// The URL without a well-known path. It stays the same if an agent moves its card from one of them to the other.
pub fn agent_address(url: &Url) -> Url {
    let path = CARD_PATHS.iter().find_map(|known| url.path().strip_suffix(known)).unwrap_or(url.path());
    let mut address = url.clone();
    address.set_path(path.trim_end_matches('/'));
    address.set_fragment(None);
    address
}

/// Tries the URL itself, the well-known paths below it, and those of its host.
pub async fn read_card(http: &dyn Http, url: &Url, bytes_max: usize) -> Result<FoundCard, NoCard> {
    let address = agent_address(url);
    let own_path = address.path().trim_end_matches('/');
    let below = |path: &str| {
        CARD_PATHS.map(|known| {
            let mut place = address.clone();
            place.set_path(&format!("{path}{known}"));
            place
        })
    };
    let mut places = Vec::from_iter((url.path() != "/" || url.query().is_some()).then(|| url.clone()));
    places.extend(below(own_path));
    let own_count = places.len();
    places.extend(below(""));
    let (mut cause, mut tried) = (ReadError::Status(404), Vec::new());
    for (n, place) in places.into_iter().enumerate() {
        if tried.contains(&place) {
            continue;
        }
        tried.push(place.clone());
        let error = match get(http, &place, bytes_max).await {
            Ok((urls, text)) => match urls {
                // The host's card may be that of another agent.
                Some(urls) if n >= own_count && !urls.iter().any(|url| has_path(url, own_path)) => continue,
                Some(_) => return Ok(FoundCard { url: place, text }),
                None => ReadError::Unusable,
            },
            Err(cause @ ReadError::Connection(_)) => return Err(NoCard { cause, tried }),
            // An agent's endpoint takes only `POST`.
            Err(ReadError::Status(405)) => continue,
            Err(error) => error,
        };
        if matches!(cause, ReadError::Status(404)) {
            cause = error;
        }
    }
    Err(NoCard { cause, tried })
}

/// The [`endpoints`] of a document, and its text.
async fn get(http: &dyn Http, url: &Url, bytes_max: usize) -> Result<(Option<Vec<String>>, Vec<u8>), ReadError> {
    let response = send(http, &mut url.clone(), request(Method::GET, "application/json")).await?;
    match response.status() {
        StatusCode::OK => {
            let text = collect(response.into_body(), bytes_max).await?;
            if is_huge_document(&text) {
                return Err(ReadError::TooLarge);
            }
            parse(http, text, |text| (endpoints(&text), text)).await
        }
        status => Err(ReadError::Status(status.as_u16())),
    }
}

/// What to compare of a card. Some agents order its members, or sign it, anew for each request.
pub fn card_content(text: &[u8]) -> Option<Value> {
    if is_huge_document(text) {
        return None;
    }
    let mut card: Value =
        rollcall_api::json::from_str(str::from_utf8(text).ok()?.trim_start_matches('\u{feff}')).ok()?;
    let signatures = card.get_mut("signatures").and_then(Value::as_array_mut).into_iter().flatten();
    signatures.filter_map(|entry| entry.get_mut("signature")).for_each(|signature| *signature = Value::Null);
    Some(card)
}

/// The URLs of the agent. None if the text is no card.
fn endpoints(text: &[u8]) -> Option<Vec<String>> {
    let card = card_content(text)?;
    let interfaces = card["supportedInterfaces"].as_array().into_iter().flatten().chain([&card]);
    let urls: Vec<_> = interfaces.filter_map(|interface| interface["url"].as_str().map(str::to_owned)).collect();
    (card["name"].is_string() && !urls.is_empty()).then_some(urls)
}

fn has_path(url: &str, path: &str) -> bool {
    Url::parse(url).is_ok_and(|url| url.path().trim_end_matches('/') == path)
}
