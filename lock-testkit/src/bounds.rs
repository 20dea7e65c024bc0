//! Refuses sizes and counts that are out of bounds, in the words of the library's own errors.

use std::fmt;

use leasehold::{Error, Result};

/// Fails with the field, its value and the bound if `value` is greater than `max`.
pub(crate) fn at_most<T: PartialOrd + fmt::Debug + Copy>(
    field: &'static str,
    value: T,
    max: T,
) -> Result<()> {
    if value > max {
        let bound = format_args!("at most {max:?}");
        return Err(Error::invalid(field, format_args!("{value:?}"), bound));
    }
    Ok(())
}

/// Panics with the error, for a method that has no other way to refuse its input.
#[cfg(any(feature = "harness", feature = "suite"))]
#[track_caller]
pub(crate) fn require<T>(checked: Result<T>) -> T {
    match checked {
        Ok(value) => value,
        Err(error) => panic!("{error}"),
    }
}
