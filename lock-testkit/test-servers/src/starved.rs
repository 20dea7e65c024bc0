//! CPU throttling for a Redis server, as in a container with a small CPU quota.

use std::{
    sync::mpsc::{self, RecvTimeoutError::Timeout},
    thread::{self, JoinHandle},
    time::Duration,
};

use crate::{RedisServer, server::signal};

/// Pauses a server for a part of every 100 ms, until this value is dropped.
#[derive(Debug)]
pub struct Starved(Option<(mpsc::Sender<()>, JoinHandle<()>)>);

impl RedisServer {
    /// Lets the server run for only `percent` of the time. For Leasehold's own tests.
    #[doc(hidden)]
    pub fn starve(&self, percent: u64) -> Starved {
        let pid = self.pid();
        let (stop_sender, stop_receiver) = mpsc::channel();
        let sleep_unless_stopped =
            move |millis| stop_receiver.recv_timeout(Duration::from_millis(millis)) == Err(Timeout);

        let throttler = thread::spawn(move || {
            while sleep_unless_stopped(percent) {
                signal("-STOP", &pid);
                sleep_unless_stopped(100 - percent);
                signal("-CONT", &pid);
            }
        });
        Starved(Some((stop_sender, throttler)))
    }
}

impl Drop for Starved {
    fn drop(&mut self) {
        if let Some((stop_sender, throttler)) = self.0.take() {
            drop(stop_sender);
            let _has_panicked = throttler.join();
        }
    }
}
