//! The process whose state a drill varies. It takes one lease of the default ttl and one of an
//! hour.

use std::{mem, time::Duration};

use futures::{
    FutureExt as _,
    executor::block_on,
    future::{AbortHandle, abortable},
};
use leasehold::{Guard, Locker};
use leasehold_redis::Credentials;

use super::servers::Servers;
use crate::{
    recovery::SECOND,
    support::{process::Process, server::until},
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    Present,
    /// It has released its leases, and dropped its locker.
    SignedOff,
    /// It was killed right after it had released its leases.
    KilledIdle,
    Killed,
    /// It stands still until the server has opened.
    Frozen,
    /// It runs, but reaches no server until the next one has opened.
    CutOff,
}

impl State {
    pub(super) const fn holds(self) -> bool {
        !matches!(self, Self::SignedOff | Self::KilledIdle)
    }
}

/// A process that asks about a key all the time, until this is dropped. So it notices a failover at
/// once, and not only with its next heartbeat.
pub(super) struct Busy(AbortHandle);

impl Busy {
    pub(super) fn begin(locker: &Locker, key: &str) -> Self {
        let (runtime, locker, key) = (locker.runtime(), locker.clone(), key.to_owned());
        let (asking, handle) = abortable(async move {
            loop {
                let _also_in_an_outage = locker.inspect(key.as_str()).await;
                locker.runtime().sleep(SECOND / 10).await;
            }
        });
        runtime.spawn(Box::pin(asking.map(drop)));
        Self(handle)
    }
}

impl Drop for Busy {
    fn drop(&mut self) {
        self.0.abort();
    }
}

pub(super) struct Subject {
    state: State,
    _busy: Option<Busy>,
    guards: Vec<Guard>,
    locker: Option<Locker>,
    /// Its executor, if it must be able to stand still.
    process: Option<Process>,
}

fn admit(server: &crate::support::RedisServer) {
    server.command(&["ACL", "SETUSER", "subject", "on", ">pass", "~*", "&*", "+@all"]);
}

impl Subject {
    pub(super) fn start(servers: &Servers, state: State, [short, long]: [&str; 2]) -> Self {
        let mut config = servers.config();
        if state == State::CutOff {
            servers.all().into_iter().for_each(admit);
            let login = Credentials::new("subject", "pass");
            config = config.credentials(move || std::future::ready(Ok::<_, String>(login.clone())));
        }
        let (process, backend) = match state {
            State::KilledIdle | State::Killed | State::Frozen => {
                let process = Process::start(config);
                let backend = (*process.backend).clone();
                (Some(process), backend)
            }
            _ => (None, block_on(config.connect()).unwrap()),
        };
        let locker = Locker::new(backend);
        let requests = [locker.lock(short).keep_alive(), locker.lock(long).ttl(SECOND * 3_600)];
        let busy = (state == State::Present).then(|| Busy::begin(&locker, short));
        let mut subject =
            Self { state, _busy: busy, guards: Vec::new(), locker: Some(locker), process };
        subject.guards = requests.map(|it| subject.run(it.acquire()).unwrap()).into();
        subject
    }

    fn run<T>(&self, work: impl Future<Output = T>) -> T {
        match &self.process {
            Some(process) => process.run(work),
            None => block_on(work),
        }
    }

    pub(super) fn live(&self, time: Duration) {
        let runtime = self.locker.as_ref().unwrap().runtime();
        self.run(async { runtime.sleep(time).await });
    }

    /// Enters its state.
    pub(super) fn stop(&mut self, servers: &Servers) {
        if !self.state.holds() {
            for guard in mem::take(&mut self.guards) {
                self.run(guard.finish()).unwrap();
            }
        }
        match self.state {
            State::Present | State::Frozen => {}
            State::SignedOff => self.locker = None,
            // Outside its executor, a drop can send nothing.
            State::KilledIdle | State::Killed => self.process = None,
            State::CutOff => {
                for server in servers.all() {
                    server.command(&["ACL", "DELUSER", "subject"]);
                }
            }
        }
    }

    /// If it is alive, it comes back and still has its leases.
    pub(super) fn finish(mut self, servers: &Servers) {
        if self.state == State::CutOff {
            admit(servers.next());
        }
        if matches!(self.state, State::Present | State::Frozen | State::CutOff) {
            for guard in mem::take(&mut self.guards) {
                let locker = self.locker.as_ref().unwrap();
                until("it is back", || self.run(locker.inspect(guard.key().as_str())).is_ok());
                self.run(guard.finish()).expect("it has lost its lease");
            }
        }
    }
}
