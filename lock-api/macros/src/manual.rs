//! Prepares manual pages for rustdoc by rewriting the links between Markdown files.

use std::{env, fs, io, path::Path};

/// Reads a page from `src/guide` of the crate that is being documented.
pub(crate) fn page(name: &str) -> io::Result<String> {
    let package = env::var("CARGO_MANIFEST_DIR").map_err(io::Error::other)?;
    let file = |name: &str| Path::new(&package).join(format!("src/guide/{name}.markdown"));
    let text = fs::read_to_string(file(name))?;

    let mut rest = text.as_str();
    let mut page = String::new();
    while let Some((before, after)) = rest.split_once("](")
        && let Some((before, words)) = before.rsplit_once('[')
        && let Some((target, after)) = after.split_once(')')
    {
        page += before;
        page += &link(words, target, |name| file(name).exists());
        rest = after;
    }
    Ok(page + rest)
}

/// A link to a page leads to its module. Any other file is named by its path.
fn link(words: &str, target: &str, is_page: impl Fn(&str) -> bool) -> String {
    let (file, anchor) = target.split_at(target.find('#').unwrap_or(target.len()));
    if file.contains("://") {
        return format!("[{words}]({target})");
    }

    // Rustdoc keeps this id for itself, and numbers the heading.
    let anchor = if anchor == "#settings" { "#settings-1" } else { anchor };
    match file.strip_suffix(".md").filter(|name| is_page(name)) {
        Some("guide") => format!("[{words}](crate::guide{anchor})"),
        Some(name) => format!("[{words}](crate::guide::{}{anchor})", name.replace('-', "_")),
        None if file.is_empty() => format!("[{words}]({anchor})"),
        None => {
            let path = file.strip_prefix("../").map_or(format!("docs/{file}"), str::to_owned);
            format!("{words} (`{path}` in Leasehold's source)")
        }
    }
}
