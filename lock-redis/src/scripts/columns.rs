//! Expands the placeholders for the fixed-width columns of a record, the Redis string that holds
//! the state of a lock key. `record.lua` describes the columns:
//!
//! ```text
//! lh1 <flag> <epoch> <token> <expiry> <granted> <released><id> <hold> ...
//! ```
//!
//! | Placeholder | Expands to |
//! |---|---|
//! | `{{expiry}}` | the first and last index of that column, as arguments for `string.sub` |
//! | `{{first expiry}}`, `{{last expiry}}` | one of them |
//! | `{{first expiry - 1}}`, `{{last expiry + 1}}` | that index with an offset |

use super::constants::{EPOCH_ID_LEN, ID_LEN, MAGIC, NO_RELEASED_IDS, SHORT_ID_LEN, TIME_LEN};

/// The indexes of a column's first and last byte. They start at 1, as in Lua.
#[derive(Clone, Copy)]
struct Column {
    first: usize,
    last: usize,
}

impl Column {
    const fn new(first: usize, length: usize) -> Self {
        Self { first, last: first + length - 1 }
    }

    /// The column that follows this one and a space.
    const fn next(self, length: usize) -> Self {
        Self::new(self.last + 2, length)
    }
}

const FLAG: Column = Column::new(1, MAGIC.len()).next(1);
const EPOCH: Column = FLAG.next(EPOCH_ID_LEN);
const TOKEN: Column = EPOCH.next(TIME_LEN);
const EXPIRY: Column = TOKEN.next(TIME_LEN);
const GRANTED: Column = EXPIRY.next(TIME_LEN);
const RELEASED: Column = GRANTED.next(NO_RELEASED_IDS.len());
/// No space precedes this column.
const ID: Column = Column::new(RELEASED.last + 1, ID_LEN);
/// The part of the id that moves into `RELEASED` once a later lease replaces it.
const SHORT_ID: Column = Column::new(ID.first, SHORT_ID_LEN);
/// Only the first byte of the minimum hold, whose width varies.
const HOLD: Column = ID.next(1);

fn column(name: &str) -> Option<Column> {
    Some(match name {
        "flag" => FLAG,
        "epoch" => EPOCH,
        "token" => TOKEN,
        "expiry" => EXPIRY,
        "granted" => GRANTED,
        "released" => RELEASED,
        "id" => ID,
        "short_id" => SHORT_ID,
        "hold" => HOLD,
        _ => return None,
    })
}

/// The index at the `first` or `last` end of a column.
fn index(end: &str, name: &str) -> Option<usize> {
    match end {
        "first" => Some(column(name)?.first),
        "last" => Some(column(name)?.last),
        _ => None,
    }
}

/// Expands a placeholder, if it refers to a column.
pub(super) fn expand(placeholder: &str) -> Option<String> {
    let words: Vec<_> = placeholder.split(' ').collect();
    let index = match words[..] {
        [name] => {
            let Column { first, last } = column(name)?;
            return Some(format!("{first}, {last}"));
        }
        [end, name] => index(end, name)?,
        [end, name, "+", offset] => index(end, name)?.checked_add(offset.parse().ok()?)?,
        [end, name, "-", offset] => index(end, name)?.checked_sub(offset.parse().ok()?)?,
        _ => return None,
    };
    Some(index.to_string())
}
