//! The positions of a record's fixed-width columns, which `record.lua` describes.
//!
//! In a script, `{{expiry}}` expands to the first and last index of that column, as arguments for
//! `string.sub`. `{{first expiry}}` and `{{last expiry}}` expand to one of them, and may end in
//! ` + N` or ` - N`.

use super::constants::{EPOCH_ID_LEN, ID_LEN, MAGIC, NO_RELEASED_IDS, SHORT_ID_LEN, TIME_LEN};

/// The name, first index and length of each column. Indexes start at 1, as in Lua.
const COLUMNS: [(&str, usize, usize); 9] = {
    // A space precedes each column except the id.
    let flag = 1 + MAGIC.len() + 1;
    let epoch = flag + 1 + 1;
    let token = epoch + EPOCH_ID_LEN + 1;
    let expiry = token + TIME_LEN + 1;
    let granted = expiry + TIME_LEN + 1;
    let released = granted + TIME_LEN + 1;
    let id = released + NO_RELEASED_IDS.len();
    let hold = id + ID_LEN + 1;

    [
        ("flag", flag, 1),
        ("epoch", epoch, EPOCH_ID_LEN),
        ("token", token, TIME_LEN),
        ("expiry", expiry, TIME_LEN),
        ("granted", granted, TIME_LEN),
        ("released", released, NO_RELEASED_IDS.len()),
        ("id", id, ID_LEN),
        // The part of the id that later moves into `released`.
        ("short_id", id, SHORT_ID_LEN),
        // Longer if the lease has a minimum hold.
        ("hold", hold, 1),
    ]
};

/// Expands a placeholder, if it refers to a column.
pub(super) fn expand(placeholder: &str) -> Option<String> {
    let column = |name| {
        let (_, first, length) = COLUMNS.iter().find(|(column, ..)| *column == name)?;
        Some((*first, first + length - 1))
    };
    let Some((end, rest)) = placeholder.split_once(' ') else {
        return column(placeholder).map(|(first, last)| format!("{first}, {last}"));
    };

    let (name, offset) = rest.split_once(' ').unwrap_or((rest, "0"));
    let (first, last) = column(name)?;
    let offset = offset.replace(' ', "").parse().ok()?;
    let index = match end {
        "first" => first,
        "last" => last,
        _ => return None,
    };
    Some(index.checked_add_signed(offset)?.to_string())
}
