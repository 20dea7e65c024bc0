//! Writes down what each process of an imitated server does.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    time::Duration,
};

use leasehold::__internal::Mutex;
use leasehold_testkit::__internal::{Bytes, Data, Effects, Event, Observer, Reply, View};

/// The sections of `INFO` that scripts read, in the order in which `told.lua` takes them.
const SECTIONS: [&str; 3] = ["server", "replication", "commandstats"];

/// One process of a server, from its start to its end.
#[derive(Debug)]
pub(super) struct Life {
    pub(super) server: usize,
    /// Its `run_id` and `master_replid` at the start.
    pub(super) ids: [String; 2],
    /// `INFO memory`, which shows how it is set up.
    pub(super) memory: String,
    /// What it has found at its start.
    pub(super) data: Data,
    /// Each has its true time.
    pub(super) steps: Vec<(Duration, Step)>,
}

#[derive(Debug)]
pub(super) enum Step {
    Ran(Box<Command>),
    Closed(u64),
    Flushed,
    ScriptsFlushed,
    /// Replication or a migration has brought this data.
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
    /// The [`SECTIONS`], unless the server is alone.
    pub(super) info: Option<[String; 3]>,
}

#[derive(Debug)]
pub(super) struct Recorder {
    /// Whether the servers have neither replicas nor a Cluster.
    is_alone: bool,
    /// The lives of each server. The last one is the present one.
    lives: Mutex<BTreeMap<usize, Vec<Life>>>,
}

impl Life {
    /// The wall clock at its first command, if it has run any.
    pub(super) fn first_time(&self) -> Option<u64> {
        let time = |step: &Step| if let Step::Ran(it) = step { Some(it.time) } else { None };
        self.steps.iter().find_map(|(_, step)| time(step))
    }
}

impl Command {
    pub(super) fn is_on_a_replica(&self) -> bool {
        self.info.as_ref().is_some_and(|[_, replication, _]| replication.contains("role:slave"))
    }
}

impl Recorder {
    pub(super) fn new(is_alone: bool) -> Self {
        Self { is_alone, lives: Mutex::default() }
    }

    /// The lives in which a command has run.
    pub(super) fn take(&self) -> impl Iterator<Item = Life> {
        let all = mem::take(&mut *self.lives.lock()).into_values().flatten();
        all.filter(|life| life.first_time().is_some())
    }
}

impl Observer for Recorder {
    fn observe(&self, event: &Event<'_>, view: &View<'_>) {
        let mut lives = self.lives.lock();
        let servers = 0..lives.len();
        let mut add = |server: usize, step| {
            if let Some(life) = lives.get_mut(&server).and_then(|all| all.last_mut()) {
                life.steps.push((Duration::from_nanos(view.now().as_nanos()), step));
            }
        };
        let received = |server| Step::Received(view.data(server).clone());
        match *event {
            Event::Ran { server, connection, words, reply, written, .. } => {
                // A replica answers this too, and no event tells what it has received.
                if !self.is_alone && *words[0] == *b"SCAN" {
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
                    info: (!self.is_alone).then(|| SECTIONS.map(|it| view.info(server, it))),
                };
                add(server, Step::Ran(Box::new(command)));
            }
            Event::Closed { server, connection } => add(server, Step::Closed(connection)),
            Event::Flushed { server } => add(server, Step::Flushed),
            Event::ScriptsFlushed { server } => add(server, Step::ScriptsFlushed),
            Event::Promoted { new, .. } => add(new, received(new)),
            Event::Migrates => servers.for_each(|server| add(server, received(server))),
            Event::Started { server } => lives.entry(server).or_default().push(Life {
                server,
                ids: view.ids(server).map(str::to_owned),
                memory: view.info(server, "memory"),
                data: view.data(server).clone(),
                steps: Vec::new(),
            }),
            _ => {}
        }
    }
}
