//! Turns the plain text of a report into HTML: paragraphs, lists, code spans and links to leases.

use std::{collections::BTreeSet, iter};

use crate::history::report::escape;

/// What starts a line of a summary that is an item of a list.
const INDENT: &str = "  ";

/// A stretch of one line.
enum Piece<'a> {
    Words(&'a str),
    /// A key or a statement, with its double quotes. It is the user's text, so it has no markup.
    Quoted(&'a str),
    /// What was between backticks.
    Code(&'a str),
}

/// A paragraph for each line, and a list for each series of indented lines. Each `lease N` links to
/// the row of its grant, if N is in `granted`.
pub(super) fn blocks(text: &str, granted: &BTreeSet<u32>) -> String {
    let lines: Vec<_> = text.lines().collect();

    let mut html = String::new();
    for block in lines.chunk_by(|_, next| next.starts_with(INDENT)) {
        let [paragraph, items @ ..] = block else { continue };
        let paragraph = format!("<p>{}</p>", linked(paragraph, granted));
        if items.is_empty() {
            html += &paragraph;
        } else {
            let item = |line: &&str| format!("<li>{}</li>", linked(&line[INDENT.len()..], granted));
            let items: Vec<_> = items.iter().map(item).collect();
            html += &format!("<section>{paragraph}\n<ul>{}</ul></section>", items.join("\n"));
        }
        html.push('\n');
    }
    html
}

/// One line, with its code spans.
pub(in crate::harness) fn inline(line: &str) -> String {
    linked(line, &BTreeSet::new())
}

fn linked(line: &str, granted: &BTreeSet<u32>) -> String {
    let html = pieces(line).map(|piece| match piece {
        Piece::Words(words) => link_leases(words, granted),
        Piece::Quoted(quoted) => escape(quoted),
        Piece::Code(code) => format!("<code>{}</code>", escape(code)),
    });
    html.collect()
}

/// Splits a line. A quote or a backtick that is never closed is ordinary text.
fn pieces(mut rest: &str) -> impl Iterator<Item = Piece<'_>> {
    iter::from_fn(move || {
        let (piece, after) = match rest.chars().next()? {
            '"' => quoted(rest),
            '`' => code(rest),
            _ => words(rest, rest.find(['"', '`']).unwrap_or(rest.len())),
        };
        rest = after;
        Some(piece)
    })
}

fn words(text: &str, length: usize) -> (Piece<'_>, &str) {
    (Piece::Words(&text[..length]), &text[length..])
}

/// Splits off a string as `Debug` prints it.
fn quoted(text: &str) -> (Piece<'_>, &str) {
    let mut bytes = text.bytes().enumerate().skip(1);
    while let Some((index, byte)) = bytes.next() {
        match byte {
            b'"' => return (Piece::Quoted(&text[..=index]), &text[index + 1..]),
            b'\\' => _ = bytes.next(),
            _ => {}
        }
    }
    words(text, 1)
}

/// Splits off a code span, as [`quote_name`](crate::harness::sim::quote_name) writes it.
fn code(text: &str) -> (Piece<'_>, &str) {
    let inside = text.trim_start_matches('`');
    let fence = &text[..text.len() - inside.len()];
    match inside.split_once(fence) {
        Some((code, after)) if fence.len() == 1 => (Piece::Code(code), after),
        Some((padded, after)) => {
            (Piece::Code(padded.strip_circumfix(" ", " ").unwrap_or(padded)), after)
        }
        None => words(text, fence.len()),
    }
}

/// Escapes `text`, and links each `lease N` in it to the row of its grant, if that is `granted`.
fn link_leases(text: &str, granted: &BTreeSet<u32>) -> String {
    const WORD: &str = "lease ";

    let mut parts = text.split(WORD);
    let mut html = escape(parts.next().unwrap_or_default());
    for part in parts {
        // It may be the end of another word, such as `release`.
        let is_whole_word = !html.ends_with(char::is_alphanumeric);
        let rest = part.trim_start_matches(|letter: char| letter.is_ascii_digit());
        let digits = &part[..part.len() - rest.len()];
        html += &match digits.parse() {
            Ok(lease)
                if is_whole_word
                    && granted.contains(&lease)
                    && rest.starts_with([' ', ',', '.']) =>
            {
                format!("<a href=\"#lease{lease}\">{WORD}{digits}</a>{}", escape(rest))
            }
            _ => format!("{WORD}{}", escape(part)),
        };
    }
    html
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::{blocks, escape, inline};
    use crate::harness::sim::quote_name;

    #[test]
    fn summary_has_paragraphs_lists_and_links() {
        let text = "It sent `write` under lease 1.\nAccesses:\n  lease 2 on \"lease 1 \"\n  `read`";

        assert_eq!(
            blocks(text, &[1].into()),
            "<p>It sent <code>write</code> under <a href=\"#lease1\">lease 1</a>.</p>\n\
             <section><p>Accesses:</p>\n<ul><li>lease 2 on &quot;lease 1 &quot;</li>\n\
             <li><code>read</code></li></ul></section>\n"
        );
    }

    #[test]
    fn unclosed_quotes_and_backticks_stay_text() {
        assert_eq!(inline("5\" of `a` and `b"), "5&quot; of <code>a</code> and `b");
    }

    proptest! {
        #[test]
        fn names_and_keys_lose_no_character(name in "[a `\"\\\\<é]{1,8}", key in "[a `\"\\\\<é]{1,8}") {
            let key = format!("{key:?}");

            let html = inline(&format!("{} on {key} by `x`", quote_name(&name)));
            let (name, key) = (escape(&name), escape(&key));
            prop_assert_eq!(html, format!("<code>{name}</code> on {key} by <code>x</code>"));
        }
    }
}
