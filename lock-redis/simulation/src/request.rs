//! Parses a request of a fixed plan, such as `client 1 locks k at 5s until 20s: kept`.

use std::{error::Error, ops::RangeInclusive, str::FromStr, time::Duration};

use leasehold_duration::parse as parse_duration;

use crate::share::Share;

/// How long a fixed plan lasts, unless one of its requests ends later.
pub(crate) const PLAN_DURATION: Duration = Duration::from_secs(45);

pub(crate) type Result<T> = std::result::Result<T, Box<dyn Error>>;

/// A request that each of `clients` makes. `at`, `narrows` and `until` count from the run's start.
#[derive(Clone, Debug)]
pub(crate) struct Request {
    pub(crate) clients: RangeInclusive<u32>,
    pub(crate) action: Action,
    pub(crate) key: String,
    pub(crate) style: CallStyle,
    pub(crate) at: Duration,
    /// When the holder downgrades the lease, or returns one permit.
    pub(crate) narrows: Option<Duration>,
    pub(crate) until: Duration,
    pub(crate) ttl: Duration,
    pub(crate) wait: Duration,
    pub(crate) min_hold: Option<Duration>,
    pub(crate) expected: Option<Outcome>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    Take(Share),
    /// Resumes the last handover of the key.
    Resume,
    Revoke(Revoking),
    /// Repeats a query until the request's end.
    Query(Query),
}

/// How a process ends the leases of others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Revoking {
    Key,
    /// Revokes the key's latest lease.
    ByToken,
    /// Releases the key's latest lease.
    ById,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Query {
    Inspect,
    Summary,
    List,
}

/// How a client makes a request and ends it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CallStyle {
    /// With `keep_alive`, ending with `finish`.
    Renewing,
    /// With `keep_alive`, ending with `detach`.
    Detaching,
    /// Without a `Locker`.
    Directly,
    /// Without a `Locker`, and without reading the response.
    Hastily,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// The lease was granted, and lasted until its holder was done.
    Kept,
    /// The lease was granted, but ending it reported a loss.
    Lost,
    /// The holder was notified with `Loss::Unconfirmed`.
    GivenUp,
    Refused,
}

impl Request {
    pub(crate) const fn has_locker(&self) -> bool {
        matches!(self.style, CallStyle::Renewing | CallStyle::Detaching)
    }

    /// The latest time that this request names.
    pub(crate) fn last_time(&self) -> Duration {
        self.at.max(self.until).max(self.narrows.unwrap_or_default())
    }

    /// Whether some client makes both requests, and has a `Locker` for only one of them.
    pub(crate) fn contradicts(&self, other: &Self) -> bool {
        self.has_locker() != other.has_locker()
            && self.clients.clone().any(|client| other.clients.contains(&client))
    }

    /// Expands a range of keys, such as `1..600`, into a request for each.
    pub(crate) fn for_each_key(self) -> Result<Vec<Self>> {
        let Some((first, last)) = self.key.split_once("..") else { return Ok(vec![self]) };
        let keys = first.parse::<u32>()?..=last.parse()?;
        Ok(keys.map(|key| Self { key: key.to_string(), ..self.clone() }).collect())
    }

    /// Rejects options that the workload would silently ignore.
    fn validate(self) -> Result<Self> {
        let is_plain_attempt = matches!(self.action, Action::Take(_))
            && (self.wait, self.min_hold, self.narrows) == (Duration::ZERO, None, None);
        if !self.has_locker() && !is_plain_attempt {
            return Err("without a `Locker`, it can only try for a key and release it".into());
        }
        Ok(self)
    }
}

impl FromStr for Request {
    type Err = Box<dyn Error>;

    fn from_str(line: &str) -> Result<Self> {
        let words = &mut line.split([' ', ':']).filter(|word| !word.is_empty()).skip(1);
        let clients = next(words)?;
        let (first, last) = clients.split_once("..").unwrap_or((clients, clients));

        let action = match next(words)? {
            "locks" => Action::Take(Share::All),
            "reads" => Action::Take(Share::Read),
            "takes" => Action::Take(Share::Permits(next(words)?.parse()?)),
            "resumes" => Action::Resume,
            "revokes" => Action::Revoke(Revoking::Key),
            "revokes-latest" => Action::Revoke(Revoking::ByToken),
            "releases-latest" => Action::Revoke(Revoking::ById),
            "inspects" => Action::Query(Query::Inspect),
            "summarizes" => Action::Query(Query::Summary),
            "lists" => Action::Query(Query::List),
            other => return Err(format!("`{other}` is no action").into()),
        };

        let mut request = Self {
            clients: first.parse()?..=last.parse()?,
            action,
            key: words.find(|word| *word != "of").ok_or("it names no key")?.to_owned(),
            style: CallStyle::Renewing,
            at: Duration::ZERO,
            narrows: None,
            until: Duration::ZERO,
            ttl: Duration::from_secs(30),
            wait: Duration::ZERO,
            min_hold: None,
            expected: None,
        };

        while let Some(word) = words.next() {
            match word {
                "at" => request.at = parse_duration(next(words)?)?,
                "narrowing" => request.narrows = Some(parse_duration(next(words)?)?),
                "until" => request.until = parse_duration(next(words)?)?,
                "ttl" => request.ttl = parse_duration(next(words)?)?,
                "wait" => request.wait = parse_duration(next(words)?)?,
                "min-hold" => request.min_hold = Some(parse_duration(next(words)?)?),
                "detaching" => request.style = CallStyle::Detaching,
                "directly" => request.style = CallStyle::Directly,
                "hastily" => request.style = CallStyle::Hastily,
                "kept" => request.expected = Some(Outcome::Kept),
                "lost" => request.expected = Some(Outcome::Lost),
                "given-up" => request.expected = Some(Outcome::GivenUp),
                "refused" => request.expected = Some(Outcome::Refused),
                other => return Err(format!("`{other}` is no word of a request").into()),
            }
        }

        request.validate()
    }
}

fn next<'a>(words: &mut impl Iterator<Item = &'a str>) -> Result<&'a str> {
    Ok(words.next().ok_or("it ends too early")?)
}
