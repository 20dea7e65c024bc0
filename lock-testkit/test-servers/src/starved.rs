//! A server that gets only a share of a core, as in a small container.

use std::{
    sync::mpsc::{self, RecvTimeoutError::Timeout},
    thread::{self, JoinHandle},
    time::Duration,
};

use crate::{RedisServer, server::signal};

/// The server stands still for a part of each 100 ms, until this is dropped.
#[derive(Debug)]
pub struct Starved(Option<(mpsc::Sender<()>, JoinHandle<()>)>);

impl RedisServer {
    /// Lets it run for so many `percent` of the time. For the tests of Leasehold.
    #[doc(hidden)]
    pub fn starve(&self, percent: u64) -> Starved {
        let (pid, (going_on, ended)) = (self.pid(), mpsc::channel());
        let lasts = move |millis| ended.recv_timeout(Duration::from_millis(millis)) == Err(Timeout);
        let starving = thread::spawn(move || {
            while lasts(percent) {
                signal("-STOP", &pid);
                lasts(100 - percent);
                signal("-CONT", &pid);
            }
        });
        Starved(Some((going_on, starving)))
    }
}

impl Drop for Starved {
    fn drop(&mut self) {
        if let Some((going_on, starving)) = self.0.take() {
            drop(going_on);
            let _has_panicked = starving.join();
        }
    }
}
