//! Checks the links of all pages, and the pages that other files name: alert rules, messages and comments.
//!
//! Links to other sites are not checked, because the result would depend on the network.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::process::Command;

use pulldown_cmark::{Event, Options, Parser, Tag, TagEnd};
use rollcall_tests::workspace;

/// These have recorded output or examples, whose links need not lead anywhere.
const NOT_CHECKED: &[&str] =
    &["tests/compat/", "tests/comparison/src/bin/bench-suite/golden/", "tests/tests/links.rs"];

#[derive(Debug, Default)]
struct Page {
    anchors: BTreeSet<String>,
    links: Vec<String>,
}

impl Page {
    fn parse(text: &str) -> Self {
        let (mut page, mut heading) = (Self::default(), String::new());
        for event in Parser::new_ext(text, Options::ENABLE_TABLES) {
            match event {
                Event::Start(Tag::Heading { .. }) => heading.clear(),
                Event::Text(text) | Event::Code(text) => heading.push_str(&text),
                Event::End(TagEnd::Heading(_)) => page.add_heading(&heading),
                Event::Start(Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. }) => {
                    page.links.push(dest_url.into_string());
                }
                Event::Html(html) | Event::InlineHtml(html) => {
                    page.anchors.extend(attributes(&html, "id"));
                    page.links.extend(["href", "src", "srcset"].iter().flat_map(|name| attributes(&html, name)));
                }
                _ => {}
            }
        }
        page.links.retain(|link| !link.contains("://"));
        page
    }

    /// Adds the anchor that GitHub gives a heading. A repeated heading gets a number.
    fn add_heading(&mut self, heading: &str) {
        let mut first = heading.to_lowercase().replace(' ', "-");
        first.retain(is_in_anchor);
        let (mut anchor, mut number) = (first.clone(), 0);
        while !self.anchors.insert(anchor) {
            number += 1;
            anchor = format!("{first}-{number}");
        }
    }
}

fn is_in_anchor(c: char) -> bool {
    c.is_alphanumeric() || c == '-' || c == '_'
}

fn attributes(html: &str, name: &str) -> Vec<String> {
    html.split(&format!(" {name}=\"")).skip(1).filter_map(|rest| rest.split('"').next()).map(str::to_owned).collect()
}

/// The pages that a text names: `docs/…/page.md` or `PAGE.md`, with their anchors.
fn mentions(text: &str) -> impl Iterator<Item = &str> {
    let words = text.split(|c| !is_in_anchor(c) && !"./#".contains(c)).map(|word| word.trim_matches(['.', '/', '#']));
    words
        .filter(|word| word.ends_with(".md") || word.contains(".md#"))
        .filter(|word| word.starts_with("docs/") || word.starts_with(char::is_uppercase))
}

/// The path in the repository and the anchor that a link in the file `from` means. None if it leaves the repository.
fn resolve<'a>(from: &str, link: &'a str) -> Option<(String, &'a str)> {
    let (path, anchor) = link.split_once('#').unwrap_or((link, ""));
    let mut parts: Vec<_> = from.split('/').collect();
    if !path.is_empty() {
        parts.pop();
    }
    for part in path.split('/').filter(|part| !["", "."].contains(part)) {
        if part == ".." {
            parts.pop()?;
        } else {
            parts.push(part);
        }
    }
    Some((parts.join("/"), anchor))
}

struct Repository {
    /// The text of each file by its path. That of a binary file is empty.
    files: BTreeMap<String, String>,
    pages: BTreeMap<String, Page>,
}

impl Repository {
    fn new(files: BTreeMap<String, String>) -> Self {
        let pages = files.iter().filter(|(path, _)| path.ends_with(".md"));
        Self { pages: pages.map(|(path, text)| (path.clone(), Page::parse(text))).collect(), files }
    }

    /// Leaves out ignored files, because a reader does not have them.
    fn read() -> Self {
        let (root, list) = (workspace(), ["ls-files", "-z", "--cached", "--others", "--exclude-standard"]);
        let listed = Command::new("git").args(list).current_dir(&root).output().expect("git starts");
        assert!(listed.status.success(), "{listed:?}");
        let paths = String::from_utf8(listed.stdout).expect("paths in UTF-8");
        let read = |path: &str| (path.to_owned(), fs::read_to_string(root.join(path)).unwrap_or_default());
        Self::new(paths.split('\0').filter(|path| root.join(path).is_file()).map(read).collect())
    }

    fn has_target(&self, from: &str, link: &str) -> bool {
        match resolve(from, link) {
            None => false,
            Some((path, "")) => self.files.keys().any(|file| Path::new(file).starts_with(&path)),
            Some((path, anchor)) => self.pages.get(&path).is_some_and(|page| page.anchors.contains(anchor)),
        }
    }

    /// A file names a page from any folder above it, or from `docs`.
    fn has_mentioned(&self, from: &str, mention: &str) -> bool {
        let mut places = Path::new(from).ancestors().filter_map(Path::to_str).chain(["docs/README.md"]);
        places.any(|place| self.has_target(place, mention))
    }

    fn broken_links(&self) -> Vec<String> {
        let mut faults = Vec::new();
        for (path, text) in &self.files {
            if NOT_CHECKED.iter().any(|start| path.starts_with(start)) {
                continue;
            }
            let broken: Vec<_> = match self.pages.get(path) {
                Some(page) => {
                    page.links.iter().map(String::as_str).filter(|link| !self.has_target(path, link)).collect()
                }
                None => mentions(text).filter(|mention| !self.has_mentioned(path, mention)).collect(),
            };
            faults.extend(broken.iter().map(|link| format!("{path}: {link}")));
        }
        faults
    }

    fn linked_from(&self, path: &str) -> Vec<String> {
        let links = self.pages.get(path).into_iter().flat_map(|page| &page.links);
        links.filter_map(|link| resolve(path, link)).map(|(target, _)| target).collect()
    }
}

#[test]
fn every_link_and_anchor_exists() {
    let broken = Repository::read().broken_links();
    assert!(broken.is_empty(), "these lead nowhere:\n{}", broken.join("\n"));
}

#[test]
fn every_page_of_the_manual_is_within_two_links_of_the_readme() {
    let repository = Repository::read();
    let first = repository.linked_from("README.md");
    assert!(!first.is_empty(), "README.md has no links");
    let near: BTreeSet<_> = first.iter().flat_map(|path| repository.linked_from(path)).chain(first.clone()).collect();
    let far: Vec<_> =
        repository.pages.keys().filter(|path| path.starts_with("docs/") && !near.contains(*path)).collect();
    assert!(far.is_empty(), "add {far:?} to docs/README.md, docs/OPERATIONS.md or docs/PROTOCOLS.md");
}

#[test]
fn only_broken_links_are_reported() {
    let files = [
        (
            "docs/API.md",
            "# Get: `GET /a/{id}`\n# Twice\n# Twice\n<a id=\"old\"></a>\n\n```sh\n# comment\n[a](code.md)\n```",
        ),
        (
            "docs/good.md",
            "# Top\n[a](API.md#get-get-aid) [a](API.md#twice-1) [a](API.md#old) [a](#top) [a](../docs/)",
        ),
        ("docs/bad.md", "[a](api.md) [two\nlines](API.md#comment) [a](../../docs) <img src=\"gone.png\">"),
        ("rules/alerts.yml", "docs/API.md#twice, API.md. See docs/API.md#gone and `GONE.md`."),
    ];
    let repository = Repository::new(files.map(|(path, text)| (path.to_owned(), text.to_owned())).into());
    let expected = [
        "docs/bad.md: api.md",
        "docs/bad.md: API.md#comment",
        "docs/bad.md: ../../docs",
        "docs/bad.md: gone.png",
        "rules/alerts.yml: docs/API.md#gone",
        "rules/alerts.yml: GONE.md",
    ];
    assert_eq!(repository.broken_links(), expected);
}
