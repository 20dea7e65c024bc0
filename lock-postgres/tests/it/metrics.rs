//! Tests the metrics that the backend reports itself.

use leasehold::Runtime;
use metrics_exporter_prometheus::PrometheusBuilder;

use crate::support::{Database, RUNTIME, SECOND, execute, lenient_config, wait_until};

#[tokio::test]
async fn quarantine_gauge_resets_when_backend_is_idle_or_dropped() {
    let recorder = PrometheusBuilder::new().build_recorder();
    let _recording = metrics::set_default_local_recorder(&recorder);
    let exporter = recorder.handle();
    let seconds_left = || {
        let text = exporter.render();
        let value =
            text.lines().find_map(|line| line.strip_prefix("leasehold_quarantine_seconds "));
        value.unwrap().parse::<f64>().unwrap()
    };

    // The backend's task must run on this thread, which has the recorder.
    let url = Database::new().url();
    let backend = lenient_config(&url).runtime(Runtime::tokio()).connect().await.unwrap();

    execute(&url, "UPDATE leasehold.meta SET closed_until = leasehold.clock() + 600000000").await;
    backend.health().await.unwrap();
    assert!(seconds_left() > 300.0);

    // The backend disconnects at the first sweep after 20 s without a call.
    RUNTIME.sleep(SECOND * 20).await;
    wait_until("the idle backend resets the gauge", || async { seconds_left() == 0.0 }).await;

    backend.health().await.unwrap();
    assert!(seconds_left() > 300.0);

    drop(backend);
    wait_until("the dropped backend resets the gauge", || async { seconds_left() == 0.0 }).await;
}
