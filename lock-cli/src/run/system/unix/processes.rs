//! The processes of this machine, as Linux shows them in `/proc`.

use std::{borrow::Borrow, collections::HashSet, fmt, fs, path::PathBuf};

use rustix::process::{Pid, getpid};

/// A process at the moment at which it was listed.
#[derive(Debug)]
pub(super) struct Process {
    pub(super) pid: Pid,
    pub(super) parent: Option<Pid>,
    pub(super) group: Option<Pid>,
    pub(super) session: Option<Pid>,
    /// When it began, in clock ticks. This tells it from a later process with its number.
    pub(super) started: u64,
    /// Whether it has ended, and only waits for its parent to take note.
    pub(super) ended: bool,
    pub(super) stopped: bool,
    pub(super) name: String,
}

impl Process {
    pub(super) fn read(pid: Pid) -> Option<Self> {
        let stat = fs::read(format!("/proc/{}/stat", pid.as_raw_nonzero())).ok()?;
        // `123 (name) S 1 123 …`, where the name can hold anything.
        let stat = String::from_utf8_lossy(&stat);
        let (name, rest) = stat.split_once(" (")?.1.rsplit_once(") ")?;
        let fields: Vec<_> = rest.split(' ').collect();
        let number = |field: usize| fields.get(field)?.parse::<u64>().ok();

        Some(Self {
            pid,
            parent: parse_pid(fields.get(1)?),
            group: parse_pid(fields.get(2)?),
            session: parse_pid(fields.get(3)?),
            started: number(19)?,
            // A process whose first thread has ended looks the same, but has more threads.
            ended: matches!(fields[0], "Z" | "X") && number(17)? <= 1,
            stopped: fields[0] == "T",
            name: name.escape_debug().to_string(),
        })
    }

    /// Whether it was started with all these `NAME=value` in its environment.
    pub(super) fn has_variables(&self, variables: &[String]) -> bool {
        let environment = self.entries("environ");
        variables.iter().all(|variable| environment.contains(variable))
    }

    /// Its command line, beginning with the name under which it was started.
    pub(super) fn arguments(&self) -> Vec<String> {
        self.entries("cmdline")
    }

    /// What its descriptors refer to. `None` if Linux does not show them, as for a process of
    /// another user, or one whose first thread has ended.
    pub(super) fn open_files(&self) -> Option<Vec<PathBuf>> {
        let descriptors = fs::read_dir(format!("/proc/{}/fd", self.pid.as_raw_nonzero())).ok()?;
        let files: Vec<_> =
            descriptors.flatten().filter_map(|entry| fs::read_link(entry.path()).ok()).collect();
        (!files.is_empty()).then_some(files)
    }

    fn entries(&self, file: &str) -> Vec<String> {
        let all = fs::read(format!("/proc/{}/{file}", self.pid.as_raw_nonzero()));
        String::from_utf8_lossy(&all.unwrap_or_default()).split('\0').map(str::to_owned).collect()
    }
}

impl fmt::Display for Process {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.name, self.pid.as_raw_nonzero())
    }
}

/// The processes that `is_root` picks, with all their descendants. `None` where processes can't be
/// listed.
pub(super) fn with_descendants(is_root: impl Fn(&Process) -> bool) -> Option<Vec<Process>> {
    // In a container, `/proc` can be that of the host, whose numbers mean other processes here.
    let own = fs::read_link("/proc/self").ok()?;
    if !cfg!(target_os = "linux") || parse_pid(own.to_str()?) != Some(getpid()) {
        return None;
    }

    let pids = fs::read_dir("/proc").ok()?.flatten();
    let all = pids.filter_map(|entry| Process::read(parse_pid(entry.file_name().to_str()?)?));
    Some(select_with_descendants(all, is_root))
}

/// The same among these processes.
pub(super) fn select_with_descendants<P: Borrow<Process>>(
    all: impl IntoIterator<Item = P>,
    is_root: impl Fn(&Process) -> bool,
) -> Vec<P> {
    let (mut found, mut others): (Vec<_>, Vec<_>) =
        all.into_iter().partition(|process| is_root(process.borrow()));

    loop {
        let parents: HashSet<_> = found.iter().map(|process| Some(process.borrow().pid)).collect();
        found
            .extend(others.extract_if(.., |process| parents.contains(&(*process).borrow().parent)));
        if found.len() == parents.len() {
            return found;
        }
    }
}

fn parse_pid(text: &str) -> Option<Pid> {
    Pid::from_raw(text.parse().ok().filter(|pid| *pid > 0)?)
}
