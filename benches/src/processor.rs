//! Measures the whole machine's CPU usage with Linux's `/proc/stat`.
//!
//! The load average is unsuitable, because for minutes it still includes the compiler and earlier
//! parts.

use std::{thread, time::Duration};

/// The ticks of all cores since the machine started.
#[derive(Clone, Copy)]
pub(crate) struct Ticks {
    all: u64,
    idle: u64,
}

impl Ticks {
    pub(crate) fn now() -> Option<Self> {
        Self::parse(&std::fs::read_to_string("/proc/stat").ok()?)
    }

    fn parse(stat: &str) -> Option<Self> {
        let fields = stat.split_whitespace().skip(1);
        let ticks: Vec<u64> = fields.map_while(|field| field.parse().ok()).collect();
        let [user, nice, system, idle, disk, irq, soft_irq, stolen, ..] = ticks[..] else {
            return None;
        };

        let idle = idle + disk;
        Some(Self { all: user + nice + system + irq + soft_irq + stolen + idle, idle })
    }

    /// The percentage of all cores that has been in use since these ticks were read.
    pub(crate) fn busy_since(self) -> Option<f64> {
        Some(self.busy_until(Self::now()?))
    }

    fn busy_until(self, later: Self) -> f64 {
        let idle = later.idle.saturating_sub(self.idle) as f64;
        100.0 * (1.0 - idle / later.all.saturating_sub(self.all) as f64)
    }
}

/// Sleeps, and returns the percentage of all cores that was in use during half a second.
pub(crate) fn background_load() -> Option<f64> {
    // The servers of the last part may still be shutting down.
    thread::sleep(Duration::from_millis(300));

    let before = Ticks::now()?;
    thread::sleep(Duration::from_millis(500));
    before.busy_since()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn earlier_work_and_waiting_for_the_disk_do_not_count() {
        let before = Ticks::parse("cpu  9000 0 500 10 0 0 0 0 0 0\ncpu0 1").unwrap();
        let after = Ticks::parse("cpu  9010 5 505 80 5 0 0 5 0 0\ncpu0 1").unwrap();
        assert_eq!(before.busy_until(after), 25.0);
    }
}
