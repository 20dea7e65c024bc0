//! The fixed columns of a record. Scripts name them, and get their places when they are assembled.
//!
//! `{{expiry}}` becomes the first and the last place of that column, for `string.sub`. `{{first
//! expiry}}` and `{{last expiry}}` become one of them, and may end in ` + N` or ` - N`.

/// Each with its first place, counted from 1 as in Lua, and its length.
const COLUMNS: [(&str, i32, i32); 8] = [
    ("flag", 5, 1),
    ("epoch", 7, 24),
    ("token", 32, 16),
    ("expiry", 49, 16),
    ("granted", 66, 16),
    ("released", 83, 48),
    ("id", 131, 32),
    // Longer if the lease has a minimum hold.
    ("hold", 164, 1),
];

/// What these words between double braces stand for, if they name a column.
pub(super) fn places(words: &str) -> Option<String> {
    let column = |name| {
        let (_, first, length) = COLUMNS.iter().find(|(column, ..)| *column == name)?;
        Some((*first, first + length - 1))
    };
    let Some((end, rest)) = words.split_once(' ') else {
        return column(words).map(|(first, last)| format!("{first}, {last}"));
    };

    let (name, offset) = rest.split_once(' ').unwrap_or((rest, "0"));
    let (first, last) = column(name)?;
    let offset = offset.replace(' ', "").parse::<i32>().ok()?;
    match end {
        "first" => Some((first + offset).to_string()),
        "last" => Some((last + offset).to_string()),
        _ => None,
    }
}
