//! The text of a script: its template, with the settings and bounds that are written into it.

use std::{panic::UnwindSafe, sync::LazyLock, time::Duration};

use redis::Script as Hashed;

use crate::timing::{CONFIRMED_FOR, DOUBT, PUBLISHED_AHEAD, RENEWAL_PAUSE, SHORTEST_QUARANTINE};

/// How many waiters one script grants a key to at most, so that it does not block the server for
/// long.
const GRANTS_PER_SCRIPT: &str = "64";

/// How many waiters one script removes at most from a queue because their processes are gone.
const DEAD_PER_SCRIPT: &str = "2000";

/// How much longer than the retention a record in use is kept. Older versions rely on it: they
/// renew the record's time to live only with the first grant in each 1000 s of the server's clock.
const EXTRA_RETENTION: Duration = Duration::from_secs(1_000);

/// The longest ttl that the fast paths grant. They give every record the same time to live, at
/// least 24 h, and it must outlive the lease.
pub(crate) const MAX_FAST_TTL: Duration = Duration::from_secs(24 * 60 * 60 - 60);

/// How long an offer lasts, unless its waiter takes it up.
const OFFER: Duration = Duration::from_secs(3);

/// A script, whose text is made when it is first needed. A process uses only a few of them.
#[derive(Debug)]
pub(crate) struct Script(LazyLock<Text, Box<dyn FnOnce() -> Text + Send + UnwindSafe>>);

impl Script {
    pub(super) fn assemble(parts: &[&str], settings: &Settings, dialect: Dialect) -> Self {
        let template = parts.concat();
        let settings = settings.clone();
        Self(LazyLock::new(Box::new(move || Text::new(&template, &settings, dialect))))
    }

    /// The whole text.
    pub(crate) fn source(&self) -> &str {
        &self.0.source
    }

    /// The digest under which the server keeps it.
    pub(crate) fn sha(&self) -> &str {
        &self.0.sha
    }
}

#[derive(Debug)]
struct Text {
    source: String,
    sha: String,
}

impl Text {
    /// Writes the settings into the template.
    fn new(template: &str, settings: &Settings, dialect: Dialect) -> Self {
        let keep = settings.retention + EXTRA_RETENTION;
        let linger = if settings.keeps_idle_records { keep } else { settings.tombstone_ttl };

        let value = |name: &str| {
            let either = |is_so, yes: &str, no: &str| if is_so { yes } else { no }.to_owned();
            Some(match name {
                "in_use" => either(dialect.pinned, "", &format!(", 'PX', '{}'", keep.as_millis())),
                "if_there" => either(settings.has_quarantine, ", 'XX'", ""),
                "no_floor" => either(settings.has_quarantine, "'none'", "'below'"),
                "pinned" => dialect.pinned.to_string(),
                "stored_epoch_id" => dialect.stored_epoch_id.to_string(),
                "cluster" => settings.cluster.to_string(),
                "prefix" => settings.prefix.clone(),
                "linger" => linger.as_micros().div_ceil(1_000).to_string(),
                "keep" => keep.as_millis().to_string(),
                "tombstone" => settings.tombstone_ttl.as_micros().to_string(),
                "ordinary" => MAX_FAST_TTL.as_micros().to_string(),
                "renewal_pause" => RENEWAL_PAUSE.as_micros().to_string(),
                "shortest_quarantine" => SHORTEST_QUARANTINE.as_micros().to_string(),
                "confirmed" => CONFIRMED_FOR.as_micros().to_string(),
                "doubt" => DOUBT.as_micros().to_string(),
                "ahead" => PUBLISHED_AHEAD.as_micros().to_string(),
                "offer" => OFFER.as_micros().to_string(),
                "grants" => GRANTS_PER_SCRIPT.to_owned(),
                "dead" => DEAD_PER_SCRIPT.to_owned(),
                _ => return super::columns::places(name),
            })
        };

        let mut parts = template.split("{{");
        let mut source = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            match part.split_once("}}").and_then(|(name, rest)| Some((value(name)?, rest))) {
                Some((value, rest)) => source.extend([&value, rest]),
                // A table within a table.
                None => source.extend(["{{", part]),
            }
        }

        let sha = Hashed::new(&source).get_hash().to_owned();
        Self { source, sha }
    }
}

/// The settings that are written into the scripts.
#[derive(Clone, Debug)]
pub(crate) struct Settings {
    /// How long the record of a key is kept at least after a grant, unless the lease is released.
    pub(crate) retention: Duration,
    /// Whether it is also kept that long after a release. Otherwise it goes with its tombstones.
    pub(crate) keeps_idle_records: bool,
    /// How long an id that was given up is remembered.
    pub(crate) tombstone_ttl: Duration,
    /// The beginning of every name that the scripts use, except the names of plain keys.
    pub(crate) prefix: String,
    /// Whether the locks are plain keys: values that other libraries use as locks too, under the
    /// same names. Otherwise they are records.
    pub(crate) plain: bool,
    /// Whether the server is a node of a Cluster.
    pub(crate) cluster: bool,
    /// Whether the client follows the server's epochs.
    pub(crate) has_quarantine: bool,
    /// Replaces the part that reads the server's clock. Tests use it to set the time.
    pub(crate) clock: Option<String>,
}

/// What the scripts of one server differ in from those of another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Dialect {
    /// Whether the server knows script flags.
    pub(crate) flags: bool,
    /// Whether names in use get no time to live, because the server may evict those that have one.
    pub(crate) pinned: bool,
    /// Whether the epoch id is a random value on the server, because `INFO` does not show it.
    pub(crate) stored_epoch_id: bool,
}
