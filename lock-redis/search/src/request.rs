//! One request of a fixed plan, such as `client 1 locks k at 5s until 20s: kept`.

use std::{error::Error, ops::RangeInclusive, str::FromStr, time::Duration};

use humantime::parse_duration;

use crate::share::Share;

/// How long the requests and faults of a plan may take that was written by hand.
pub(crate) const PLANNED: Duration = Duration::from_secs(45);

pub(crate) type Result<T> = std::result::Result<T, Box<dyn Error>>;

#[derive(Clone, Debug)]
pub(crate) struct Request {
    pub(crate) clients: RangeInclusive<u32>,
    pub(crate) action: Action,
    pub(crate) key: String,
    pub(crate) manner: Manner,
    pub(crate) at: Duration,
    /// When it downgrades its lease, or keeps one of two permits.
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
    Revoke,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Manner {
    Renewing,
    /// It ends with `detach`.
    Detaching,
    /// Without a `Locker`.
    Directly,
    /// Without a `Locker`, and without reading the answer.
    Hastily,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// It was granted, and its end has succeeded.
    Kept,
    /// It was granted, and its end has reported a loss.
    Lost,
    /// Its holder was notified that it is unconfirmed.
    GivenUp,
    Refused,
}

impl Request {
    pub(crate) const fn has_locker(&self) -> bool {
        matches!(self.manner, Manner::Renewing | Manner::Detaching)
    }

    /// Whether some client makes both requests, and has a `Locker` for only one of them.
    pub(crate) fn contradicts(&self, other: &Self) -> bool {
        self.has_locker() != other.has_locker()
            && self.clients.clone().any(|client| other.clients.contains(&client))
    }

    /// Refuses what a program could only ignore.
    fn checked(self) -> Result<Self> {
        let last = self.at.max(self.until).max(self.narrows.unwrap_or_default());
        if last > PLANNED {
            return Err(format!("{last:?} is after the end of a plan, at {PLANNED:?}").into());
        }
        let is_bare = matches!(self.action, Action::Take(_))
            && (self.wait, self.min_hold, self.narrows) == (Duration::ZERO, None, None);
        if !self.has_locker() && !is_bare {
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
            "revokes" => Action::Revoke,
            other => return Err(format!("`{other}` is no action").into()),
        };
        let mut request = Self {
            clients: first.parse()?..=last.parse()?,
            action,
            key: words.find(|word| *word != "of").ok_or("it names no key")?.to_owned(),
            manner: Manner::Renewing,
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
                "detaching" => request.manner = Manner::Detaching,
                "directly" => request.manner = Manner::Directly,
                "hastily" => request.manner = Manner::Hastily,
                "kept" => request.expected = Some(Outcome::Kept),
                "lost" => request.expected = Some(Outcome::Lost),
                "given-up" => request.expected = Some(Outcome::GivenUp),
                "refused" => request.expected = Some(Outcome::Refused),
                other => return Err(format!("`{other}` is no word of a request").into()),
            }
        }
        request.checked()
    }
}

fn next<'a>(words: &mut impl Iterator<Item = &'a str>) -> Result<&'a str> {
    Ok(words.next().ok_or("it ends too early")?)
}
