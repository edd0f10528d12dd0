//! The status page: a list of the registered agents.

use std::fmt::Write;

use rollcall_node::{claim_room, pause};
use rollcall_registry::registration::CapabilityView;
use rollcall_registry::{InstanceView, Page, TenantId};

use super::card_view::CardView;

pub(super) const POLICY: &str = "default-src 'none'; style-src 'unsafe-inline'; base-uri 'none'; form-action 'none'";

const STYLE: &str = "body{font:15px/1.5 system-ui,sans-serif;margin:2rem auto;max-width:70rem;padding:0 1rem;\
    color-scheme:light dark}table{border-collapse:collapse;width:100%}th,td{text-align:left;vertical-align:top;\
    padding:.4rem .8rem .4rem 0;border-bottom:1px solid #8884}td{overflow-wrap:anywhere}";

pub(super) async fn page(tenant: &TenantId, agents: &Page) -> String {
    let mut html = format!(
        "<!DOCTYPE html>\n<html lang=\"en\"><head><meta charset=\"utf-8\"><title>Registry</title><style>{STYLE}</style></head>\n\
         <body><h1>Registry</h1>\n<p>{} agents · transport HTTP · tenant {} · revision {}</p>\n",
        agents.total,
        Escaped(tenant.as_str()),
        agents.revision,
    );
    html.push_str(
        "<table><thead><tr><th>Name<th>Description<th>URL<th>Version<th>Status<th>Tags<th>Skills</thead><tbody>\n",
    );
    for view in &agents.found {
        row(view, &mut html).expect("writing to a string does not fail");
        // A string doubles when it is full.
        claim_room(2 * html.len()).await;
        pause().await;
    }
    html.push_str("</tbody></table>\n");
    let more = agents.total - agents.found.len() as u64;
    if more > 0 {
        writeln!(html, "<p>and {more} more</p>").expect("writing to a string does not fail");
    }
    html.push_str("</body></html>\n");
    html
}

fn row(view: &InstanceView, html: &mut String) -> std::fmt::Result {
    let card = CardView::new(&view.instance);
    let registration = card.registration;
    let url = card.url();
    write!(html, "<tr><td>{}<td>{}<td>", Escaped(registration.name), Escaped(&card.description()))?;
    // Only web addresses become links, because a click on another URL might run a script.
    if url.starts_with("http://") || url.starts_with("https://") {
        write!(html, "<a href=\"{0}\" rel=\"noreferrer\">{0}</a>", Escaped(&url))?;
    } else {
        write!(html, "{}", Escaped(&url))?;
    }
    write!(html, "<td>{}<td>{}<td>", Escaped(card.version()), view.instance.status())?;
    list(registration.tags, html)?;
    html.push_str("<td>");
    list(registration.capabilities.map(|CapabilityView { name, .. }| name), html)?;
    html.push('\n');
    Ok(())
}

fn list<'a>(texts: impl Iterator<Item = &'a str>, html: &mut String) -> std::fmt::Result {
    for (n, text) in texts.enumerate() {
        write!(html, "{}{}", if n > 0 { ", " } else { "" }, Escaped(text))?;
    }
    Ok(())
}

/// Escapes text for HTML, inside an element or between double quotes.
struct Escaped<'a>(&'a str);

impl std::fmt::Display for Escaped<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        for c in self.0.chars() {
            match c {
                '&' => f.write_str("&amp;")?,
                '<' => f.write_str("&lt;")?,
                '>' => f.write_str("&gt;")?,
                '"' => f.write_str("&quot;")?,
                '\'' => f.write_str("&#x27;")?,
                other => f.write_char(other)?,
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn page_counts_the_agents_that_it_omits() {
        let agents = Page { total: 7, ..Page::default() };
        let html = page(&TenantId::parse("default").unwrap(), &agents).await;
        assert!(html.contains("<p>7 agents") && html.contains("and 7 more"), "{html}");
    }

    #[test]
    fn escaped_text_has_no_markup() {
        assert_eq!(
            Escaped("<b a=\"1\" c='2'>&</b>").to_string(),
            "&lt;b a=&quot;1&quot; c=&#x27;2&#x27;&gt;&amp;&lt;/b&gt;"
        );
    }
}
