//! Reads the simulator's record of a run from the text of its complete trace.

use std::collections::{BTreeMap, BTreeSet};

pub(super) type Leases = BTreeSet<u32>;

#[derive(Debug, Default)]
pub(super) struct Record {
    /// The leases by number, without the marks of jobs.
    pub(super) leases: BTreeMap<u32, Lease>,
    pub(super) accesses: Vec<Access>,
    /// The leases that expired while their clients considered them valid.
    pub(super) overdue: Leases,
}

#[derive(Debug)]
pub(super) struct Lease {
    pub(super) client: u32,
    pub(super) keys: Vec<String>,
    pub(super) token: u64,
    /// When the server ended it, and the words for how.
    pub(super) end: Option<(u64, String)>,
    valid_until_ns: u64,
}

/// An access that the store executed.
#[derive(Debug)]
pub(super) struct Access {
    pub(super) at_ns: u64,
    pub(super) client: u32,
    /// Its line without the time and the data.
    pub(super) words: String,
    /// The number of writes, including this one.
    pub(super) writes: u64,
    pub(super) on_server: Leases,
    /// The leases that each client considered valid.
    pub(super) valid: BTreeMap<u32, Leases>,
}

/// The whole numbers in a text.
pub(super) fn numbers<T: std::str::FromStr>(text: &str) -> Vec<T> {
    text.split(|letter: char| !letter.is_ascii_digit()).filter_map(|run| run.parse().ok()).collect()
}

/// Parses the `Debug` output of a duration.
pub(super) fn nanos(text: &str) -> u64 {
    let units = [("ns", 0), ("µs", 3), ("ms", 6), ("s", 9)];
    let (value, digits) =
        units.iter().find_map(|(unit, digits)| Some((text.strip_suffix(unit)?, *digits))).unwrap();
    let (whole, fraction) = value.split_once('.').unwrap_or((value, ""));
    format!("{whole}{fraction:0<digits$}").parse().unwrap()
}

impl Record {
    pub(super) fn of(trace: &str) -> Self {
        let mut record = Self::default();
        for line in trace.lines() {
            let (time, step) = line.split_once(' ').unwrap();
            record.add(nanos(time), step);
        }
        record
    }

    fn add(&mut self, at_ns: u64, step: &str) {
        let number = |word: &str| word.parse::<u32>().unwrap();
        let words: Vec<_> = step.split(' ').collect();
        match words[..] {
            ["server", "grants", "client", client, "lease", lease, .., token] => {
                let keys: Vec<_> = step.split('"').skip(1).step_by(2).map(str::to_owned).collect();
                if !keys[0].starts_with("job:") {
                    let client = number(client);
                    let token = token.parse().unwrap();
                    let granted = Lease { client, keys, token, end: None, valid_until_ns: 0 };
                    self.leases.insert(number(lease), granted);
                }
            }
            ["lease", lease, ref how @ ..] => {
                let Some(ended) = self.leases.get_mut(&number(lease)) else { return };
                ended.end = Some((at_ns, how.join(" ")));
                if how == ["expired"] && at_ns < ended.valid_until_ns {
                    self.overdue.insert(number(lease));
                }
            }
            [_, _, "considers", "lease", lease, "valid", "until", until] => {
                self.set_validity(number(lease), nanos(until));
            }
            [_, _, "releases" | "detaches", "lease", lease]
            | [_, _, "learns", "that", "lease", lease, ..]
            | [_, _, "is", "told", "that", "lease", lease, ..] => {
                self.set_validity(number(lease), 0);
            }
            ["the", "process", "of", "client", client, "ends"] => {
                let own = self.leases.values_mut().filter(|lease| lease.client == number(client));
                own.for_each(|lease| lease.valid_until_ns = 0);
            }
            ["store", "executes", ..] => self.add_access(at_ns, step),
            _ => {}
        }
    }

    fn set_validity(&mut self, lease: u32, until_ns: u64) {
        self.leases.entry(lease).and_modify(|lease| lease.valid_until_ns = until_ns);
    }

    fn add_access(&mut self, at_ns: u64, step: &str) {
        let (words, writes) = step.rsplit_once(": ").unwrap();
        let mut access = Access {
            at_ns,
            client: numbers(words)[0],
            words: words.to_owned(),
            writes: writes.parse().unwrap(),
            on_server: Leases::new(),
            valid: BTreeMap::new(),
        };
        for (number, lease) in &self.leases {
            access.on_server.extend(lease.end.is_none().then_some(number));
            let valid = access.valid.entry(lease.client).or_default();
            valid.extend((at_ns < lease.valid_until_ns).then_some(number));
        }
        self.accesses.push(access);
    }

    /// The numbers of the leases of these guards.
    pub(super) fn leases_of(&self, guards: &[(String, u64)]) -> Leases {
        let find = |(key, token): &(String, u64)| {
            let mut leases = self.leases.iter();
            *leases.find(|(_, lease)| lease.token == *token && lease.keys.contains(key)).unwrap().0
        };
        guards.iter().map(find).collect()
    }
}
