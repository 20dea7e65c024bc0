//! The names, units, labels and descriptions of all metrics.

/// The type of a metric.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MetricKind {
    /// A value that only increases.
    Counter,
    /// A value that can go up and down.
    Gauge,
    /// A distribution of values.
    Histogram,
}

/// The unit of a metric.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MetricUnit {
    /// A dimensionless count.
    Count,
    /// Fractional seconds.
    Seconds,
}

/// The definition of a metric.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Metric {
    /// The metric's name, which starts with `leasehold_`.
    pub name: &'static str,
    /// The metric's type.
    pub kind: MetricKind,
    /// The unit of its values.
    pub unit: MetricUnit,
    /// Each label with its possible values. The list is empty if the application chooses the
    /// values. Keys, holders and IDs are never used as labels, so cardinality is bounded.
    pub labels: &'static [(&'static str, &'static [&'static str])],
    /// A human-readable description.
    pub help: &'static str,
}

const OPERATIONS: &[&str] =
    &["acquire", "extend", "renew", "release", "downgrade", "inspect", "list", "revoke"];
const KINDS: &[&str] = &[
    "closed",
    "denied",
    "fence_regressed",
    "foreign",
    "id_reused",
    "internal",
    "invalid",
    "lease_lost",
    "limit_mismatch",
    "timeout",
    "unavailable",
    "unsupported",
];
const OUTCOMES: &[&str] = &["granted", "held", "timeout", "failed", "cancelled"];

macro_rules! metrics {
    ($($constant:ident: $kind:ident $unit:ident $name:literal [$($label:literal $values:expr),*] $help:literal,)*) => {
        $(
            #[doc = $help]
            pub const $constant: Metric = Metric {
                name: $name,
                kind: MetricKind::$kind,
                unit: MetricUnit::$unit,
                labels: &[$(($label, $values)),*],
                help: $help,
            };
        )*
        /// All metrics, in the order in which they are documented.
        pub const METRICS: &[Metric] = &[$($constant),*];
    };
}

metrics! {
    ACQUISITIONS: Counter Count "leasehold_acquisitions_total" ["outcome" OUTCOMES]
        "Acquisitions by outcome: granted, held (a single try found the key taken), timeout (it was taken for all of the wait), failed, or cancelled (dropped by the caller).",
    WAIT: Histogram Seconds "leasehold_wait_seconds" ["outcome" OUTCOMES]
        "Duration of acquisitions, whatever their outcome.",
    CONTENTION: Counter Count "leasehold_contention_total" ["reason" &["lease", "queue", "quarantine"]]
        "Acquisitions that were held or timed out, by reason. The reason `quarantine` is always 0, since a request that a quarantine refuses counts as failed.",
    ACQUIRING: Gauge Count "leasehold_acquiring" []
        "Acquisitions in progress in this process, including those that wait.",
    QUEUE_AHEAD: Histogram Count "leasehold_queue_ahead" []
        "Waiters ahead of a new one when it joined a key's queue.",
    HANDOFF: Histogram Seconds "leasehold_handoff_seconds" []
        "Upper bound of the time from granting a freed key to a waiter until that waiter knew.",
    ACTIVE: Gauge Count "leasehold_active_leases" []
        "Leases that this process holds.",
    HOLD: Histogram Seconds "leasehold_hold_seconds" ["end" &["released", "lost"]]
        "Duration of leases.",
    FAMILY_ACQUISITIONS: Counter Count "leasehold_family_acquisitions_total" ["family" &[], "outcome" OUTCOMES]
        "Acquisitions for which the program named a family, by outcome.",
    FAMILY_LEASES: Gauge Count "leasehold_family_leases" ["family" &[]]
        "Leases of a family that this process holds; of an election, 1 where the leader is.",
    RENEWALS: Counter Count "leasehold_renewals_total" ["outcome" &["renewed", "lost", "unknown"]]
        "Renewals by the keep-alive, by outcome.",
    RENEW_LAG: Histogram Seconds "leasehold_renew_lag_seconds" []
        "Delay of renewals against their plan.",
    LOST: Counter Count "leasehold_lost_total" ["cause" &["expired", "refused", "revoked", "shutdown", "unconfirmed"]]
        "Leases that ended before their holder gave them up.",
    FAILURES: Counter Count "leasehold_failures_total" ["operation" OPERATIONS, "kind" KINDS]
        "Operations that failed, by the kind of the error.",
    UNKNOWN: Counter Count "leasehold_unknown_total" ["operation" OPERATIONS]
        "Failed operations that may have taken effect anyway.",
    REAPED: Counter Count "leasehold_reaped_total" ["outcome" &["released", "not_held", "unconfirmed"]]
        "Dropped guards and acquisitions, by the result of their background release.",
    QUARANTINES: Counter Count "leasehold_quarantines_total" []
        "Servers found that may have lost data.",
    QUARANTINE: Gauge Seconds "leasehold_quarantine_seconds" []
        "Quarantine left on the server at its last check; 0 if it grants locks.",
    CONNECTS: Counter Count "leasehold_reconnects_total" ["link" &["commands", "subscription"], "outcome" &["connected", "failed"]]
        "Attempts to make a lost connection again.",
    CLOCK_STEPS: Counter Count "leasehold_clock_steps_total" ["direction" &["forward", "back"]]
        "Steps of a server's wall clock.",
    DROPPED: Counter Count "leasehold_dropped_total" ["kind" &["event", "metric"]]
        "Events and changes of metrics that were dropped, because the log or the recorder was blocked.",
    JOB_RUNS: Counter Count "leasehold_job_runs_total" ["outcome" &["completed", "elsewhere", "failed", "missed"]]
        "Periods of jobs as this process saw them end: completed here, done elsewhere, failed (here, and no host repeats it), or missed (not seen done in time).",
    JOB_PENDING: Gauge Seconds "leasehold_job_pending_timestamp_seconds" ["family" &[]]
        "Start of the job's latest period, or of the next one once this process has completed the run or found it done elsewhere.",
    JOB_WORKING: Gauge Seconds "leasehold_job_working_timestamp_seconds" ["family" &[]]
        "Start of the period that this process works on. It is 0 without a run, while it repeats work that failed here, and once the next period has begun.",
    JOB_DONE_UNTIL: Gauge Seconds "leasehold_job_done_until_timestamp_seconds" ["family" &[]]
        "Start of the period after the job's last success that this process knows of.",
}

/// Suggested buckets for histograms in seconds, ranging from a fast response to a long lease.
pub const SECONDS_BUCKETS: &[f64] = &[
    0.000_1, 0.000_25, 0.000_5, 0.001, 0.002_5, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5,
    5.0, 10.0, 30.0, 60.0,
];
/// Suggested buckets for histograms of counts.
pub const COUNT_BUCKETS: &[f64] = &[0.0, 1.0, 2.0, 5.0, 10.0, 25.0, 50.0, 100.0, 250.0, 1_000.0];
