//! Runs and queries Prometheus with the alerts of `docs/alerts.yml`.

use std::{
    collections::BTreeMap,
    env, fs,
    io::{Read as _, Write as _},
    net::TcpStream,
    process::{Child, Command, Stdio},
};

use leasehold::observe::{METRICS, MetricKind};
use leasehold_test_servers::{free_port, until};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::{MINUTE, service::Service};

/// This file is read at run time, since the package does not contain it.
const RULES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/alerts.yml");
/// The variable that names the binary to start. Without it, the binary is found on the path.
const BINARY: &str = "LEASEHOLD_PROMETHEUS";

pub(crate) struct Prometheus {
    child: Child,
    port: u16,
    _folder: TempDir,
}

impl Prometheus {
    /// Starts a Prometheus that scrapes these services, ten times as often as usual.
    pub(crate) fn start(services: &[Service]) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let port = free_port();

        let jobs = services.iter().map(|service| {
            let targets = service.ports.map(|port| format!("127.0.0.1:{port}"));
            json!({ "job_name": service.name, "static_configs": [{ "targets": targets }] })
        });
        // JSON is YAML, too.
        let settings = json!({
            "global": { "scrape_interval": "1s", "scrape_timeout": "1s", "evaluation_interval": "1s" },
            "rule_files": ["alerts.yml"],
            "scrape_configs": jobs.collect::<Vec<_>>(),
        });

        let file = folder.path().join("prometheus.yml");
        fs::write(&file, settings.to_string()).unwrap();
        fs::write(
            folder.path().join("alerts.yml"),
            accelerate_rules(&fs::read_to_string(RULES).unwrap()),
        )
        .unwrap();

        let program = env::var(BINARY).unwrap_or_else(|_| "prometheus".to_owned());
        let child = Command::new(&program)
            .arg(format!("--config.file={}", file.display()))
            .arg(format!("--storage.tsdb.path={}", folder.path().join("data").display()))
            .arg(format!("--web.listen-address=127.0.0.1:{port}"))
            .arg("--log.level=error")
            .stdin(Stdio::null())
            .spawn()
            .unwrap_or_else(|error| {
                panic!("can't start {program}: {error}. Install it (Debian: `apt-get install prometheus`), or name one in {BINARY}")
            });

        let started = Self { child, port, _folder: folder };
        until("Prometheus is ready", || {
            started.get("/-/ready").is_ok_and(|response| response.contains("200 OK"))
        });
        started
    }

    /// Waits for two scrapes of every instance, so that later increments show as changes.
    pub(crate) fn wait_for_scrapes(&self, service: &str) {
        let scraped_twice =
            format!("count_over_time(leasehold_active_leases{{job=\"{service}\"}}[1h]) >= 2");
        until("Prometheus knows all instances", || self.query(&scraped_twice).len() == 3);
    }

    /// The alerts that have fired so far.
    pub(crate) fn fired(&self, service: &str) -> Vec<String> {
        let alerts = format!("ALERTS{{alertstate=\"firing\", job=\"{service}\"}}");
        let fired = self.query(&format!("sum by (alertname) (max_over_time({alerts}[1h]))"));
        fired.into_iter().filter_map(|(mut labels, _)| labels.remove("alertname")).collect()
    }

    /// The nonzero counters, summed over all instances.
    pub(crate) fn counted(&self, service: &str) -> Vec<String> {
        let counters = METRICS.iter().filter(|metric| metric.kind == MetricKind::Counter);
        let each = counters.flat_map(|metric| {
            let all = format!("max_over_time({}{{job=\"{service}\"}}[1h])", metric.name);
            let counted = self.query(&format!("sum without (instance, job) ({all}) > 0"));
            counted.into_iter().map(|(labels, value)| {
                let labels: Vec<_> = labels.into_values().collect();
                format!("{} {} {value}", metric.name, labels.join(" "))
            })
        });
        each.collect()
    }

    /// The result of a query: sets of labels, each with its value.
    fn query(&self, query: &str) -> Vec<(BTreeMap<String, String>, String)> {
        let query =
            percent_encoding::utf8_percent_encode(query, percent_encoding::NON_ALPHANUMERIC);
        let response = self.get(&format!("/api/v1/query?query={query}")).unwrap();

        let (_head, body) = response.split_once("\r\n\r\n").unwrap();
        let response: Value = serde_json::from_str(body).unwrap();
        assert_eq!(response["status"], "success", "{response}");

        let series = response["data"]["result"].as_array().unwrap().iter();
        let read = |sample: &Value| {
            let value = sample["value"][1].as_str().unwrap().to_owned();
            (serde_json::from_value(sample["metric"].clone()).unwrap(), value)
        };
        series.map(read).collect()
    }

    fn get(&self, path: &str) -> std::io::Result<String> {
        let mut stream = TcpStream::connect(("127.0.0.1", self.port))?;
        write!(stream, "GET {path} HTTP/1.0\r\n\r\n")?;
        let mut response = String::new();
        stream.read_to_string(&mut response)?;
        Ok(response)
    }
}

impl Drop for Prometheus {
    fn drop(&mut self) {
        let _already_exited = self.child.kill();
        let _already_exited = self.child.wait();
    }
}

/// Scales the durations in the alert rules to the drill's shortened minute.
fn accelerate_rules(rules: &str) -> String {
    (1..=10).fold(rules.to_owned(), |rules, minutes| {
        let seconds = MINUTE.as_secs() * minutes;
        rules
            .replace(&format!("[{minutes}m]"), &format!("[{seconds}s]"))
            .replace(&format!("offset {minutes}m"), &format!("offset {seconds}s"))
            .replace(&format!("for: {minutes}m\n"), &format!("for: {seconds}s\n"))
    })
}
