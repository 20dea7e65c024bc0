//! Tests that the recorders of both supported versions of `metrics` receive every metric.

use super::*;

/// Returns a line for each series, with its labels, unit, description and value.
macro_rules! series_of {
    ($recorder:expr) => {{
        let mut lines = Vec::new();
        for (key, unit, help, value) in $recorder.snapshotter().snapshot().into_vec() {
            lines.push(format!("{} {unit:?} {help:?} {value:?}", key.key()));
        }
        lines.sort();
        lines
    }};
}

#[tokio::test]
async fn recorders_of_both_versions_get_the_same_metrics() {
    let old = metrics_util_0_20::debugging::DebuggingRecorder::new();
    let _old_installed = metrics_0_24::set_default_local_recorder(&old);
    let new = DebuggingRecorder::new();
    let _new_installed = metrics::set_default_local_recorder(&new);

    let (locker, _, clock) = manual_locker();
    let released = locker.lock("a").keep_alive().await.unwrap();
    let _held = locker.lock("b").family("orders").keep_alive().await.unwrap();
    clock.advance(secs(15)).await;
    released.finish().await.unwrap();

    let series = series_of!(new);
    assert_eq!(series_of!(old), series);
    for (name, value) in [
        ("leasehold_acquisitions_total", "Counter(2)"),
        ("leasehold_active_leases", "Gauge(1.0)"),
        ("leasehold_family_leases", "Gauge(1.0)"),
        ("leasehold_hold_seconds", "Histogram([15.0])"),
    ] {
        let is_reported = series.iter().any(|line| line.contains(name) && line.ends_with(value));
        assert!(is_reported, "{name} is not {value}: {series:#?}");
    }
}
