//! Rounds the times in a report, which the simulator knows to the nanosecond.

use std::{collections::BTreeSet, time::Duration};

use super::trace::{Step, Trace};

const MILLISECOND_NS: u64 = 1_000_000;

/// Rounds the instants of one run without changing their order.
#[derive(Default)]
pub(crate) struct Rounding {
    /// The instants of all steps, and the deadlines of all leases.
    instants_ns: BTreeSet<u64>,
}

impl Rounding {
    pub(crate) fn of(trace: &Trace) -> Self {
        let mut instants_ns = BTreeSet::new();
        for (at_ns, step) in trace.steps() {
            instants_ns.insert(at_ns);
            if let Step::LeaseConfirmed { until_ns, .. } = step {
                instants_ns.insert(*until_ns);
            }
        }
        Self { instants_ns }
    }

    /// Rounds an instant down to milliseconds, but keeps the digits that show it to be later than
    /// the previous one.
    pub(crate) fn instant(&self, at_ns: u64) -> Duration {
        let previous_ns = self.instants_ns.range(..at_ns).next_back();
        let mut candidates = units_ns().map(|unit_ns| at_ns - at_ns % unit_ns);
        let rounded_ns = candidates.find(|ns| previous_ns.is_none_or(|previous| previous < ns));
        Duration::from_nanos(rounded_ns.unwrap_or(at_ns))
    }
}

/// Rounds down an instant whose order does not matter.
pub(super) const fn whole_millis(at_ns: u64) -> Duration {
    Duration::from_millis(at_ns / MILLISECOND_NS)
}

/// Rounds a span to milliseconds, or to three significant digits if that is more precise.
pub(crate) fn round_span(span: Duration) -> Duration {
    let span_ns = u64::try_from(span.as_nanos()).unwrap_or(u64::MAX);
    let unit_ns = units_ns().find(|unit_ns| span_ns / unit_ns >= 100).unwrap_or(1);
    Duration::from_nanos(span_ns.saturating_add(unit_ns / 2) / unit_ns * unit_ns)
}

/// The powers of ten from a millisecond down to a nanosecond.
fn units_ns() -> impl Iterator<Item = u64> {
    (0..=MILLISECOND_NS.ilog10()).rev().map(|exponent| 10_u64.pow(exponent))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use proptest::{collection::btree_set, prelude::*};

    use super::{MILLISECOND_NS, Rounding, round_span};

    #[test]
    fn instants_keep_only_the_digits_that_order_them() {
        let instants_ns = [0, 10_046_478_243, 10_046_912_000, 10_046_912_001, 10_047_999_999];
        let rounding = Rounding { instants_ns: instants_ns.into() };

        let shown = instants_ns.map(|at_ns| format!("{:?}", rounding.instant(at_ns)));
        assert_eq!(shown, ["0ns", "10.046s", "10.0469s", "10.046912001s", "10.047s"]);
    }

    #[test]
    fn spans_keep_milliseconds_or_three_digits() {
        let spans_ns = [0, 7, 1_234, 345_678, 12_345_678, 4_999_999_999, 10_046_478_243];

        let shown = spans_ns.map(|ns| format!("{:?}", round_span(Duration::from_nanos(ns))));
        assert_eq!(shown, ["0ns", "7ns", "1.23µs", "346µs", "12.3ms", "5s", "10.046s"]);
    }

    proptest! {
        #[test]
        fn rounded_instants_stay_in_order(instants_ns in btree_set(0..3 * MILLISECOND_NS, 2..200)) {
            let rounding = Rounding { instants_ns };

            let shown = rounding.instants_ns.iter().map(|at_ns| rounding.instant(*at_ns));
            prop_assert!(shown.is_sorted_by(|earlier, later| earlier < later));
        }
    }
}
