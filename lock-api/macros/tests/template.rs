//! Parsing of key templates, and the positions of their errors.

#[path = "../src/template.rs"]
mod template;

use template::{FlawKind, Piece, parse};

fn text(text: &str) -> Piece<'_> {
    Piece::Text(text.to_owned())
}

/// Returns the byte offset and the kind of the template's error.
fn expect_error(template: &str) -> (usize, FlawKind<'_>) {
    match parse(template) {
        Ok(pieces) => panic!("unexpectedly valid: {pieces:?}"),
        Err(error) => (error.at, error.kind),
    }
}

#[test]
fn parse_splits_text_placeholders_and_escaped_braces() {
    assert_eq!(parse("report:daily"), Ok(vec![text("report:daily")]));
    assert_eq!(
        parse("a:{order.id}:{pair.0.r_1}}}{{b"),
        Ok(vec![
            text("a:"),
            Piece::Place(vec!["order", "id"]),
            text(":"),
            Piece::Place(vec!["pair", "0", "r_1"]),
            text("}{b"),
        ])
    );
    assert_eq!(parse("{müller}"), Ok(vec![Piece::Place(vec!["müller"])]));
}

#[test]
fn parse_reports_kind_and_offset_of_errors() {
    assert_eq!(expect_error(""), (0, FlawKind::Empty));
    assert_eq!(expect_error("ä{order"), (2, FlawKind::Unclosed));
    assert_eq!(expect_error("{order:{id}"), (0, FlawKind::Unclosed));
    assert_eq!(expect_error("order}"), (5, FlawKind::Unopened));
    assert_eq!(expect_error("{{order}"), (7, FlawKind::Unopened));
    assert_eq!(expect_error("a:{}"), (2, FlawKind::EmptyPlace));
    assert_eq!(expect_error("{ }"), (0, FlawKind::EmptyPlace));
    assert_eq!(expect_error("{0.id}"), (0, FlawKind::Position("0.id")));
    assert_eq!(expect_error("{id:?}"), (0, FlawKind::Format("id:?")));

    for placeholder in
        ["order.id()", "order.", ".id", "a b", "order.01", "order.4294967296", "a-b", "_", "1a"]
    {
        let template = format!("{{{placeholder}}}");
        assert_eq!(expect_error(&template), (0, FlawKind::NoPath(placeholder)));
    }
}
