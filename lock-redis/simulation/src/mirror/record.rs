//! Records everything that the simulated servers do, for a replay on real ones.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    time::Duration,
};

use leasehold::__internal::Mutex;
use leasehold_testkit::__internal::{Bytes, Data, Effects, Event, Observer, Reply, View};

/// The sections of `INFO` that scripts read, in the order in which `info_shim.lua` takes them.
const SECTIONS: [&str; 3] = ["server", "replication", "commandstats"];

/// The recording of one server process, from its start to its end.
#[derive(Debug)]
pub(super) struct Incarnation {
    pub(super) server: usize,
    /// Its `run_id` and `master_replid` at the start.
    pub(super) ids: [String; 2],
    /// The output of `INFO memory`, which shows the eviction settings.
    pub(super) memory: String,
    /// The data that it loaded at its start.
    pub(super) data: Data,
    /// Each step with its true simulated time.
    pub(super) steps: Vec<(Duration, Step)>,
}

#[derive(Debug)]
pub(super) enum Step {
    Ran(Box<Command>),
    /// The connection with this id was closed.
    Closed(u64),
    Flushed,
    ScriptsFlushed,
    /// Replication or a slot migration has changed the server's data to this.
    Received(Data),
}

#[derive(Debug)]
pub(super) struct Command {
    /// The wall clock, in µs.
    pub(super) time: u64,
    pub(super) connection: u64,
    pub(super) words: Vec<Bytes>,
    pub(super) reply: Reply,
    pub(super) written: BTreeSet<Bytes>,
    pub(super) effects: Effects,
    /// The server's data afterwards.
    pub(super) data: Data,
    /// The [`SECTIONS`] of `INFO`. A `-` replaces those that a real server can reproduce.
    pub(super) info: [String; 3],
}

#[derive(Debug)]
pub(super) struct Recorder {
    /// Whether the servers have neither replicas nor a Cluster.
    is_standalone: bool,
    /// The incarnations of each server. The last one is the current one.
    incarnations: Mutex<BTreeMap<usize, Vec<Incarnation>>>,
}

impl Incarnation {
    /// The wall clock at its first command, if it has run any.
    pub(super) fn first_time(&self) -> Option<u64> {
        let time =
            |step: &Step| if let Step::Ran(command) = step { Some(command.time) } else { None };
        self.steps.iter().find_map(|(_, step)| time(step))
    }
}

impl Command {
    pub(super) fn is_on_a_replica(&self) -> bool {
        let [_, replication, _] = &self.info;
        replication.contains("role:slave")
    }
}

impl Recorder {
    pub(super) fn new(is_standalone: bool) -> Self {
        Self { is_standalone, incarnations: Mutex::default() }
    }

    /// Takes the recordings that contain at least one command.
    pub(super) fn take(&self) -> impl Iterator<Item = Incarnation> {
        let recorded = mem::take(&mut *self.incarnations.lock()).into_values().flatten();
        recorded.filter(|incarnation| incarnation.first_time().is_some())
    }
}

impl Observer for Recorder {
    fn observe(&self, event: &Event<'_>, view: &View<'_>) {
        let mut incarnations = self.incarnations.lock();
        let servers = 0..incarnations.len();
        let mut add = |server: usize, step| {
            if let Some(incarnation) =
                incarnations.get_mut(&server).and_then(|recorded| recorded.last_mut())
            {
                incarnation.steps.push((Duration::from_nanos(view.now().as_nanos()), step));
            }
        };
        let received = |server| Step::Received(view.data(server).clone());

        match *event {
            Event::Ran { server, connection, words, reply, written, .. } => {
                // A replica also serves `SCAN`, and no event reports what it has replicated.
                if !self.is_standalone && *words[0] == *b"SCAN" {
                    add(server, received(server));
                }
                let command = Command {
                    time: view.wall_time(server),
                    connection,
                    words: words.to_vec(),
                    reply: reply.clone(),
                    written: written.clone(),
                    effects: view.effects(server).clone(),
                    data: view.data(server).clone(),
                    info: SECTIONS.map(|section| match self.is_standalone && section != "server" {
                        true => "-".to_owned(),
                        false => view.info(server, section),
                    }),
                };
                add(server, Step::Ran(Box::new(command)));
            }
            Event::Closed { server, connection } => add(server, Step::Closed(connection)),
            Event::Flushed { server } => add(server, Step::Flushed),
            Event::ScriptsFlushed { server } => add(server, Step::ScriptsFlushed),
            Event::Promoted { new, .. } => add(new, received(new)),
            Event::Migrates => servers.for_each(|server| add(server, received(server))),
            Event::Started { server } => {
                let incarnation = Incarnation {
                    server,
                    ids: view.ids(server).map(str::to_owned),
                    memory: view.info(server, "memory"),
                    data: view.data(server).clone(),
                    steps: Vec::new(),
                };
                incarnations.entry(server).or_default().push(incarnation);
            }
            _ => {}
        }
    }
}
