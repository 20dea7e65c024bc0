//! Validates the configuration. Each error names the field, its value and the bound.

use std::time::Duration;

use super::ConfigBuilder;
use crate::{DriftAllowance, Error, Result, Ttl};

/// The minimum for renewal settings. Anything shorter would make renewals run back to back, or
/// leave no time for a response.
const MIN_DURATION: Duration = Duration::from_millis(1);

pub(super) fn max_ttl(max_ttl: Duration) -> Result<Ttl> {
    Ttl::named("max_ttl", max_ttl)
}

pub(super) fn op_timeout(timeout: Duration) -> Result<Duration> {
    let value = format_args!("{timeout:?}").to_string();
    if timeout < Duration::from_millis(1) {
        return Err(Error::invalid("op_timeout", value, "at least 1ms"));
    }
    if timeout > Duration::from_secs(60) {
        return Err(Error::invalid("op_timeout", value, "at most 60s"));
    }
    Ok(timeout)
}

/// The default ttl must outlast one operation, or a lease could be over before its grant is known.
pub(super) fn default_ttl(
    ttl: Duration,
    max_ttl: Ttl,
    op_timeout: Duration,
    drift: DriftAllowance,
) -> Result<Ttl> {
    let checked = call_ttl(ttl, max_ttl, drift)?;
    let min = op_timeout.saturating_add(drift.of(checked));
    if ttl < min {
        let bound = format!("at least op_timeout + drift = {min:?}");
        // If even the longest ttl is too short, `max_ttl` must be corrected.
        let longest = max_ttl.get();
        let (field, value) = if longest < min { ("max_ttl", longest) } else { ("ttl", ttl) };
        return Err(Error::invalid(field, format_args!("{value:?}"), bound));
    }
    Ok(checked)
}

/// The ttl of a call must be longer than its drift allowance.
pub(super) fn call_ttl(ttl: Duration, max_ttl: Ttl, drift: DriftAllowance) -> Result<Ttl> {
    let checked = Ttl::new(ttl)?;
    if checked > max_ttl {
        let bound = format!("at most max_ttl = {max_ttl} (longer work needs renewal)");
        return Err(Error::invalid("ttl", format_args!("{ttl:?}"), bound));
    }

    let drift = drift.of(checked);
    if drift >= checked.get() {
        let bound = format!("above the drift allowance of {drift:?}");
        return Err(Error::invalid("ttl", format_args!("{ttl:?}"), bound));
    }
    Ok(checked)
}

/// Checks the settings for renewals against the default ttl.
pub(super) fn renewal(builder: &ConfigBuilder, ttl: Ttl, drift: DriftAllowance) -> Result<()> {
    let validity = drift.validity(ttl);
    let half = validity / 2;

    within(
        "renew_interval",
        builder.renew_interval,
        |value| value < half,
        || format!("below half the ttl without drift = {half:?}"),
    )?;
    within("renew_timeout", builder.renew_timeout, |_| true, String::new)?;
    within(
        "expiring_before",
        builder.expiring_before,
        |value| value < validity,
        || format!("below the ttl without drift = {validity:?}"),
    )?;
    within(
        "max_lifetime",
        builder.max_lifetime,
        |value| value >= ttl.get(),
        || format!("at least the ttl = {ttl}"),
    )
}

/// Checks that `value`, if set, is at least [`MIN_DURATION`] and `fits`. `bound` describes the
/// latter condition for the error message.
fn within(
    field: &'static str,
    value: Option<Duration>,
    fits: impl Fn(Duration) -> bool,
    bound: impl Fn() -> String,
) -> Result<()> {
    match value {
        Some(value) if value < MIN_DURATION => Err(Error::invalid(
            field,
            format_args!("{value:?}"),
            format_args!("at least {MIN_DURATION:?}"),
        )),
        Some(value) if !fits(value) => {
            Err(Error::invalid(field, format_args!("{value:?}"), bound()))
        }
        _ => Ok(()),
    }
}
