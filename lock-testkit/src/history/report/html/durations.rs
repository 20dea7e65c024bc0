//! Rewrites nanosecond values in a report's text in larger units.

/// Converts every nanosecond value with five or more digits, without rounding: `1200000 ns` becomes
/// `1.2 ms`. Quoted text is a name, and is left alone.
pub(super) fn humanize_durations(text: &str) -> String {
    let segments = text.split('"').enumerate();
    let parts: Vec<String> = segments
        .map(|(index, part)| if index % 2 == 0 { convert_unquoted(part) } else { part.to_owned() })
        .collect();
    parts.join("\"")
}

fn convert_unquoted(text: &str) -> String {
    let mut pieces = text.split(" ns");
    let mut output = String::with_capacity(text.len());
    let mut piece = pieces.next().unwrap_or_default();

    for next in pieces {
        // Split off the digits that precede this " ns".
        let start = piece
            .rfind(|character: char| !character.is_ascii_digit())
            .map_or(0, |at| at + piece[at..].chars().next().map_or(1, char::len_utf8));
        let (before, digits) = piece.split_at(start);

        // A name such as `c1` is not a number.
        let is_number =
            !before.ends_with(|character: char| character.is_alphanumeric() || character == '.');
        let unit_ends_word = !next.starts_with(|character: char| character.is_alphanumeric());

        output.push_str(before);
        match digits.len() {
            5..=20 if unit_ends_word && is_number => output.push_str(&in_larger_unit(digits)),
            _ => output.push_str(&format!("{digits} ns")),
        }
        piece = next;
    }

    output + piece
}

fn in_larger_unit(digits: &str) -> String {
    let (unit, decimals) = match digits.len() {
        10.. => ("s", 9),
        7.. => ("ms", 6),
        _ => ("µs", 3),
    };

    let (whole, fraction) = digits.split_at(digits.len() - decimals);
    let fraction = fraction.trim_end_matches('0');
    if fraction.is_empty() {
        format!("{whole} {unit}")
    } else {
        format!("{whole}.{fraction} {unit}")
    }
}

#[cfg(test)]
mod tests {
    use super::humanize_durations;

    #[test]
    fn humanize_durations_uses_larger_units_without_rounding() {
        let cases = [
            ("in [81000000 ns, 100000000 ns)", "in [81 ms, 100 ms)"),
            ("at 12345 ns", "at 12.345 µs"),
            ("at 9999 ns", "at 9999 ns"),
            ("at 1000000001 ns.", "at 1.000000001 s."),
            ("\"12345 ns\" at 12300 ns", "\"12345 ns\" at 12.3 µs"),
            ("c12345 ns, 12345 nsx", "c12345 ns, 12345 nsx"),
            ("é12345 ns é", "é12345 ns é"),
        ];

        for (text, expected) in cases {
            assert_eq!(humanize_durations(text), expected);
        }
    }
}
