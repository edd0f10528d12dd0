//! Makes a client's text fit for operators. A reason can quote a URL or a value, which the client itself may see.

use rollcall_node::TOKEN_PREFIX;

const PATH_STARTS: [char; 3] = ['/', '?', '#'];

/// Returns one line of at most `chars_max` characters and an ellipsis. It has no tokens, and of each URL only the
/// scheme, the host and the port.
pub(super) fn redacted(text: &str, chars_max: usize) -> String {
    let mut follows_url = false;
    let words = text.split(' ').enumerate().flat_map(|(position, word)| {
        let separator = if position == 0 { "" } else { " " };
        let shown = without_secret(word, follows_url);
        follows_url |= word.contains("://");
        [separator.to_owned(), shown]
    });
    let mut shown = String::new();
    let mut room = chars_max;
    for word in words {
        for character in word.chars() {
            if room == 0 {
                return shown + "…";
            }
            room -= 1;
            match character {
                '"' | '\'' | '\\' => shown.push(character),
                // This leaves all other printable characters as they are.
                _ => shown.extend(character.escape_debug()),
            }
        }
    }
    shown
}

fn without_secret(word: &str, follows_url: bool) -> String {
    let word = match word.split_once(&format!("{TOKEN_PREFIX}-")) {
        Some((before, _)) => &format!("{before}{TOKEN_PREFIX}-…"),
        None => word,
    };
    let Some((scheme, rest)) = word.split_once("://") else {
        // This may be the end of a password that has a space. Elsewhere, `@` is a part of names such as `@team/ocr`.
        let may_have_password = follows_url || word.split_once('@').is_some_and(|(user, _)| user.contains(':'));
        let host = word.rsplit_once('@').filter(|_| may_have_password).map(|(_, host)| host);
        return host.map_or_else(|| word.to_owned(), |host| format!("…@{}", without_path(host)));
    };
    let (authority, path) = rest.split_at(rest.find(PATH_STARTS).unwrap_or(rest.len()));
    let host = authority.rsplit_once('@').map_or(authority, |(_, host)| host);
    let port = host.rsplit(']').next().and_then(|after_address| after_address.split_once(':'));
    // A password with a slash or a space would pass for the host and the port.
    if path.contains('@') || port.is_some_and(|(_, port)| port.contains(char::is_alphabetic)) {
        return format!("{scheme}://…");
    }
    format!("{scheme}://{}", without_path(&format!("{host}{path}")))
}

fn without_path(address: &str) -> String {
    address.split_once(PATH_STARTS).map_or_else(|| address.to_owned(), |(host, _)| format!("{host}/…"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_left_out() {
        for (text, expected) in [
            (
                "cannot check http://ann:p@ss@10.0.0.1:80/health?key=k by http",
                "cannot check http://10.0.0.1:80/… by http",
            ),
            ("https://[fd00::a]:8443?key=k", "https://[fd00::a]:8443/…"),
            ("http://ann:two words@db/?key=k", "http://… …@db/…"),
            ("http://db/?user=ann@example.org&key=k", "http://…"),
            ("is ann:secret@db/?key=k", "is …@db/…"),
            ("allows @team/ocr and ocr@eu", "allows @team/ocr and ocr@eu"),
            ("is \"rctoken-0001-abcd\" here", "is \"rctoken-… here"),
        ] {
            assert_eq!(redacted(text, 100), expected);
        }
    }

    #[test]
    fn text_is_one_short_line() {
        assert_eq!(redacted("Übersetzer\n\u{1b}[2J\u{202e} 2", 100), "Übersetzer\\n\\u{1b}[2J\\u{202e} 2");
        assert_eq!(redacted(&"é".repeat(1_000), 3), "ééé…");
    }
}
