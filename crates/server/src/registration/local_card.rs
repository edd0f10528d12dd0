//! Cards that name an address which is valid only on the agent's own machine, as is usual in containers.

use rollcall_agents::{FoundCard, agent_address, card_content};
use serde_json::Value;
use url::{Host, Position, Url};

use crate::limits::CARD_PACKED_BYTES_MAX;

const INTERFACES: [&str; 2] = ["supportedInterfaces", "additionalInterfaces"];

pub(super) fn is_local(url: &Url) -> bool {
    match url.host_str().and_then(|host| Host::parse(host).ok()) {
        Some(Host::Domain(name)) => name.trim_end_matches('.') == "localhost",
        Some(Host::Ipv4(ip)) => ip.is_loopback() || ip.is_unspecified(),
        Some(Host::Ipv6(ip)) => ip.to_canonical().is_loopback() || ip.is_unspecified(),
        None => false,
    }
}

/// The card with the address at which it was read in place of local ones. None if it needs no change.
pub(super) fn relocated(found: &FoundCard) -> Option<Vec<u8>> {
    let card = card_content(&found.text)?;
    let preferred = parse(card[INTERFACES[0]].get(0).unwrap_or(&card)["url"].as_str()?)?;
    // An agent on the node's own machine can mean its loopback address. With `localhost`, a container with a published
    // port is more likely, unless the card is a file at another server, or is signed for this port.
    let may_mean_localhost = match preferred.port_or_known_default() == found.url.port_or_known_default() {
        true => card.get("signatures").is_some(),
        false => !found.url.path().contains("/.well-known/"),
    };
    let is_meant = matches!(found.url.host_str()?, "localhost" | "127.0.0.1" | "[::1]")
        && (preferred.host_str() != Some("localhost") || may_mean_localhost)
        && rollcall_net::outbound::is_local_url(&preferred);
    if !is_local(&preferred) || is_meant || preferred.origin() == found.url.origin() {
        return None;
    }
    moved_to(card, &found.url).map(Into::into)
}

/// The card with the address of `place`, at which it is served, in place of local ones.
pub(super) fn moved_to(mut card: Value, place: &Url) -> Option<String> {
    let (mut http_port, mut moved_bytes) = (None, 0);
    let mut relocate = |interface: &mut Value| {
        // Each of many interfaces would repeat a long address, in a card that is too large to be registered anyway.
        if moved_bytes <= CARD_PACKED_BYTES_MAX
            && let Some(url) = interface["url"].as_str().and_then(|url| moved(url, place, &mut http_port))
        {
            moved_bytes += url.len();
            interface["url"] = url.into();
        }
    };
    card.get_mut(INTERFACES[0]).and_then(Value::as_array_mut).into_iter().flatten().for_each(&mut relocate);
    relocate(&mut card);
    card.get_mut(INTERFACES[1]).and_then(Value::as_array_mut).into_iter().flatten().for_each(&mut relocate);
    // They cover the former addresses.
    card.as_object_mut()?.shift_remove("signatures");
    Some(card.to_string())
}

/// Clients of gRPC write only host and port.
fn parse(url: &str) -> Option<Url> {
    if url.contains("://") { url.parse().ok() } else { format!("grpc://{url}").parse().ok() }
}

/// The first port with HTTP counts as the one that has served the card. Of other ports, only the host is known.
fn moved(text: &str, place: &Url, http_port: &mut Option<u16>) -> Option<String> {
    let mut url = parse(text).filter(is_local)?;
    let port = url.port_or_known_default().filter(|_| matches!(url.scheme(), "http" | "https"));
    if port.is_none_or(|port| *http_port.get_or_insert(port) != port) {
        url.set_host(place.host_str()).ok()?;
        return Some(
            url[if text.contains("://") { Position::BeforeScheme } else { Position::BeforeHost }..].to_owned(),
        );
    }
    // A gateway can serve each agent below a path that the agent does not know.
    let address = agent_address(place);
    let prefix = address.path().trim_end_matches('/');
    let knows_prefix = format!("{}/", url.path()).starts_with(&format!("{prefix}/"));
    let is_behind_gateway =
        place.path()[prefix.len()..].starts_with("/.well-known/") && port != place.port_or_known_default();
    let prefix = if is_behind_gateway && !knows_prefix { prefix } else { "" };
    Some([&place[..Position::BeforePath], prefix, &url[Position::BeforePath..]].concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn localhost_stays_where_it_is_probably_meant() {
        for (place, more, stays) in [
            ("127.0.0.1:8/cards/a.json", "", true),
            ("127.0.0.1:9/.well-known/agent-card.json", r#", "signatures": []"#, true),
            ("127.0.0.1:8/.well-known/agent-card.json", "", false),
            ("10.0.0.1:8/cards/a.json", "", false),
        ] {
            let text = format!(r#"{{"name": "a", "url": "http://localhost:9"{more}}}"#).into();
            let found = FoundCard { url: format!("http://{place}").parse().unwrap(), text };
            assert_eq!(relocated(&found).is_none(), stays, "{place}");
        }
    }
}
