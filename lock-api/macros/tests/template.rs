//! What a template can be, and where a mistake in it is.

#[path = "../src/template.rs"]
mod template;

use template::{FlawKind, Piece, parse};

fn text(text: &str) -> Piece<'_> {
    Piece::Text(text.to_owned())
}

fn flaw(template: &str) -> (usize, FlawKind<'_>) {
    match parse(template) {
        Ok(pieces) => panic!("no flaw: {pieces:?}"),
        Err(flaw) => (flaw.at, flaw.kind),
    }
}

#[test]
fn places_and_braces_stand_where_they_were_written() {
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
fn what_is_no_template_is_refused_where_it_goes_wrong() {
    assert_eq!(flaw(""), (0, FlawKind::Empty));
    assert_eq!(flaw("ä{order"), (2, FlawKind::Unclosed));
    assert_eq!(flaw("{order:{id}"), (0, FlawKind::Unclosed));
    assert_eq!(flaw("order}"), (5, FlawKind::Unopened));
    assert_eq!(flaw("{{order}"), (7, FlawKind::Unopened));
    assert_eq!(flaw("a:{}"), (2, FlawKind::EmptyPlace));
    assert_eq!(flaw("{ }"), (0, FlawKind::EmptyPlace));
    assert_eq!(flaw("{0.id}"), (0, FlawKind::Position("0.id")));
    assert_eq!(flaw("{id:?}"), (0, FlawKind::Format("id:?")));
    for place in
        ["order.id()", "order.", ".id", "a b", "order.01", "order.4294967296", "a-b", "_", "1a"]
    {
        let template = format!("{{{place}}}");
        assert_eq!(flaw(&template), (0, FlawKind::NoPath(place)));
    }
}
