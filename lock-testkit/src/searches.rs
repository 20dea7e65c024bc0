//! How many random cases the tests try: a few in every run, and more before a release.

use std::{env, ops::Range};

/// `few` seeds times `LEASEHOLD_SEARCHES`, which is 1 if it is not set, 5 in `./test --all`, and
/// 100 in `./test --long`.
pub(crate) fn seeds(few: u64) -> Range<u64> {
    let times = match env::var("LEASEHOLD_SEARCHES") {
        Ok(times) => times.parse().unwrap_or_else(|_| {
            panic!("LEASEHOLD_SEARCHES must be a whole number, value=`{times}`")
        }),
        Err(_) => 1,
    };
    0..few * times
}
