//! Checks the links between the repository's Markdown pages.

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
};

use pulldown_cmark::{Event, Options, Parser, Tag, TagEnd};

/// The links and anchors of one page.
#[derive(Debug, Default, PartialEq)]
struct Page {
    /// Each link with its line.
    links: Vec<(usize, String)>,
    anchors: BTreeSet<String>,
}

#[test]
fn every_relative_link_resolves() {
    let pages = pages();
    assert!(pages.len() > 20, "{pages:?}");

    let mut broken = Vec::new();
    for path in &pages {
        for (line, link) in relative_links(path) {
            if !resolves(path, &link) {
                broken.push(format!("{}:{line}: {link}", path.display()));
            }
        }
    }
    assert!(broken.is_empty(), "broken links:\n{}", broken.join("\n"));
}

/// A registry shows the README without the rest of the repository.
#[test]
fn crate_readmes_have_no_relative_file_links() {
    let packages = [
        "lock-api",
        "lock-api/duration",
        "lock-api/macros",
        "lock-api/net",
        "lock-memory",
        "lock-redis",
        "lock-testkit",
    ];
    for package in packages {
        let path = root().join(package).join("README.md");
        for (line, link) in relative_links(&path) {
            assert!(link.starts_with('#'), "{}:{line}: {link}", path.display());
        }
    }
}

#[test]
fn parser_finds_links_and_anchors_as_rendered() {
    let text = "# One `two`: 3-4\n[a](b.md#c)\n\n```text\n[no](link)\n```\n\n## Same\n## Same\n\n\
                | ![plot](d.svg) |\n|---|\n| [e] |\n\n[e]: https://example.org";
    let links = [(2, "b.md#c"), (11, "d.svg"), (13, "https://example.org")];
    let anchors = ["one-two-3-4", "same", "same-1"];
    let expected = Page {
        links: links.map(|(line, link)| (line, link.to_owned())).into(),
        anchors: anchors.map(str::to_owned).into(),
    };

    assert_eq!(parse(text), expected);
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").canonicalize().unwrap()
}

/// Returns every Markdown file, except in hidden, build and dependency directories.
fn pages() -> Vec<PathBuf> {
    let mut folders = vec![root()];
    let mut pages = Vec::new();
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(folder).unwrap() {
            let path = entry.unwrap().path();
            let name = path.file_name().unwrap().to_string_lossy();
            if path.is_dir() {
                let is_ours = !name.starts_with('.') && name != "target" && name != "node_modules";
                folders.extend(is_ours.then_some(path));
            } else if path.extension().is_some_and(|extension| extension == "md") {
                pages.push(path);
            }
        }
    }

    pages.sort();
    pages
}

fn relative_links(page: &Path) -> Vec<(usize, String)> {
    let mut links = parse(&fs::read_to_string(page).unwrap()).links;
    links.retain(|(_, link)| !link.contains("://") && !link.starts_with("mailto:"));
    links
}

fn resolves(page: &Path, link: &str) -> bool {
    let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
    let target = if file.is_empty() { page.to_owned() } else { page.with_file_name(file) };
    target.exists()
        && (anchor.is_empty()
            || parse(&fs::read_to_string(target).unwrap()).anchors.contains(anchor))
}

fn parse(text: &str) -> Page {
    let mut page = Page::default();
    let mut heading: Option<String> = None;
    for (event, at) in Parser::new_ext(text, Options::ENABLE_TABLES).into_offset_iter() {
        match event {
            Event::Start(Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. }) => {
                let line = text[..at.start].matches('\n').count() + 1;
                page.links.push((line, dest_url.into_string()));
            }
            Event::Start(Tag::Heading { .. }) => heading = Some(String::new()),
            Event::Text(text) | Event::Code(text) => {
                if let Some(heading) = &mut heading {
                    heading.push_str(&text);
                }
            }
            Event::End(TagEnd::Heading(_)) => {
                let anchor = anchor(&heading.take().unwrap());
                let taken = |anchor: &String| page.anchors.contains(anchor);
                let numbered = (1..).map(|number| format!("{anchor}-{number}"));
                let free = [anchor.clone()]
                    .into_iter()
                    .chain(numbered)
                    .find(|candidate| !taken(candidate));
                page.anchors.extend(free);
            }
            _ => {}
        }
    }
    page
}

/// Returns the URL fragment of a heading.
fn anchor(heading: &str) -> String {
    let kept = heading.chars().filter(|c| c.is_alphanumeric() || matches!(c, ' ' | '-' | '_'));
    kept.collect::<String>().to_lowercase().replace(' ', "-")
}
