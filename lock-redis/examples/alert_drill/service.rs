//! Runs three service instances with their own lock server, and collects their output.

use std::{
    env,
    io::{BufRead as _, BufReader},
    process::{Child, ChildStdin, Command, Stdio},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    thread,
    time::Duration,
};

use leasehold::{Clock, Timestamp, runtime::SystemClock};
use leasehold_test_servers::{RedisServer, free_port, until};

use crate::instance::settings;

/// A service, not started yet.
pub(crate) struct Service {
    /// Its `job` in Prometheus.
    pub(crate) name: &'static str,
    /// Where each instance serves its metrics.
    pub(crate) ports: [u16; 3],
}

impl Service {
    pub(crate) fn new(name: &'static str) -> Self {
        Self { name, ports: [(); 3].map(|()| free_port()) }
    }

    /// Starts the server, waits out its quarantine, and starts the instances.
    pub(crate) fn start(self) -> RunningService {
        let server = RedisServer::start();
        wait_for_the_quarantine(&server);
        let lines = Lines::default();
        let instances = self.ports.map(|port| Some(Instance::start(&server.url(), port, &lines)));
        RunningService { ports: self.ports, server, instances, lines }
    }
}

#[tokio::main(flavor = "current_thread")]
async fn wait_for_the_quarantine(server: &RedisServer) {
    let backend = settings(&server.url()).connect().await.unwrap();
    loop {
        let left = backend.health().await.unwrap().quarantine;
        if left.is_zero() {
            return;
        }
        pause(left);
    }
}

/// Blocks this thread, while the servers and instances keep running.
#[allow(clippy::disallowed_methods, reason = "for how long something is so")]
pub(crate) fn pause(time: Duration) {
    thread::sleep(time);
}

pub(crate) struct RunningService {
    ports: [u16; 3],
    pub(crate) server: RedisServer,
    instances: [Option<Instance>; 3],
    pub(crate) lines: Lines,
}

impl RunningService {
    /// Stops and starts each instance, one after the other.
    pub(crate) fn deploy(&mut self) {
        for (instance, port) in self.instances.iter_mut().zip(self.ports) {
            if let Some(old) = instance.take() {
                old.stop();
            }
            *instance = Some(Instance::start(&self.server.url(), port, &self.lines));
            until("it serves", || std::net::TcpStream::connect(("127.0.0.1", port)).is_ok());
        }
    }

    /// Kills the instance that leads.
    pub(crate) fn kill_the_leader(&mut self) {
        let leader = self.lines.leader();
        let index = self.ports.iter().position(|port| *port == leader).unwrap();
        // Dropping an instance kills it.
        self.instances[index] = None;
    }

    /// Stops every instance gracefully.
    pub(crate) fn stop(&mut self) {
        for instance in self.instances.iter_mut().filter_map(Option::take) {
            instance.stop();
        }
    }
}

struct Instance {
    child: Child,
    /// The instance exits when this is closed.
    input: Option<ChildStdin>,
    reader: Option<thread::JoinHandle<()>>,
}

impl Instance {
    fn start(url: &str, port: u16, lines: &Lines) -> Self {
        let mut child = Command::new(env::current_exe().unwrap())
            .args(["instance", url, &format!("127.0.0.1:{port}")])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let input = child.stdin.take();
        let output = child.stdout.take().unwrap();

        let lines = lines.clone();
        let reader = thread::spawn(move || {
            for line in BufReader::new(output).lines().map_while(Result::ok) {
                lines.push(port, line);
            }
        });

        Self { child, input, reader: Some(reader) }
    }

    fn stop(mut self) {
        drop(self.input.take());
        self.child.wait().unwrap();
    }
}

impl Drop for Instance {
    fn drop(&mut self) {
        let _already_exited = self.child.kill();
        let _already_exited = self.child.wait();
        if let Some(reader) = self.reader.take() {
            reader.join().unwrap();
        }
    }
}

/// The combined output of a service's instances.
#[derive(Clone, Default)]
pub(crate) struct Lines(Arc<Output>);

#[derive(Default)]
struct Output {
    clock: SystemClock,
    lines: Mutex<Vec<Line>>,
}

struct Line {
    at: Timestamp,
    /// The metrics port of the instance that printed the line.
    port: u16,
    text: String,
}

impl Lines {
    pub(crate) fn now(&self) -> Timestamp {
        self.0.clock.now()
    }

    fn push(&self, port: u16, text: String) {
        let line = Line { at: self.now(), port, text };
        self.all().push(line);
    }

    fn all(&self) -> MutexGuard<'_, Vec<Line>> {
        self.0.lines.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Every line since `began`, with the time after it.
    pub(crate) fn since(&self, began: Timestamp) -> Vec<(Duration, String)> {
        let lines = self.all();
        let later = lines.iter().filter(|line| line.at >= began);
        later.map(|line| (line.at.since(began), line.text.clone())).collect()
    }

    /// Returns the port of the most recent leader, and waits if there is none yet.
    fn leader(&self) -> u16 {
        let lead = || {
            let lines = self.all();
            lines.iter().rfind(|line| line.text.contains("leads, term")).map(|line| line.port)
        };
        until("somebody leads", || lead().is_some());
        lead().unwrap()
    }
}
