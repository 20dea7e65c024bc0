//! Runs programs against the in-memory backend, on virtual time.

use std::{
    panic,
    sync::atomic::{AtomicU64, Ordering},
    thread,
    time::Duration,
};

use leasehold::Runtime;
use leasehold_memory::{MemoryBackend, state::Retention};
use leasehold_selftest::{broken::nth_program, programs::shrink};
use leasehold_testkit::{
    __internal::{on_virtual_time, virtual_criteria},
    suite::{CheckedRun, Program},
};

use crate::{
    SearchOptions, Timer, bar,
    tally::{Tally, report},
};

/// Abandoned IDs are remembered for longer than any program runs.
fn backend(runtime: Runtime) -> MemoryBackend {
    let time = Duration::from_secs(24 * 60 * 60);
    MemoryBackend::with_retention(runtime, Retention { time, ..Retention::default() })
}

fn on_memory(program: &Program) -> CheckedRun {
    on_virtual_time(program, backend)
}

pub(crate) fn run(options: SearchOptions) -> Tally {
    let timer = Timer::new(options.seconds);
    let bar = bar(options);
    let next = AtomicU64::new(0);

    let work = || {
        let mut tally = Tally::default();
        while !timer.has_expired() {
            let number = next.fetch_add(1, Ordering::Relaxed);
            if number >= options.programs {
                break;
            }
            if tally.programs().is_multiple_of(256) {
                bar.set_message(format!("{number} programs"));
                bar.set_position(timer.elapsed().as_secs());
            }
            check_program(options.seed, number, &mut tally);
        }
        tally
    };

    let threads = thread::available_parallelism().map_or(1, usize::from);
    let mut total = Tally::default();
    thread::scope(|scope| {
        let workers: Vec<_> = (0..threads).map(|_| scope.spawn(work)).collect();
        for worker in workers {
            // The tally of a worker that panicked is lost, with all that it found.
            total.add(&worker.join().unwrap_or_else(|panic| panic::resume_unwind(panic)));
        }
    });

    bar.finish_and_clear();
    total.duration = timer.elapsed();
    total
}

fn check_program(seed: u64, number: u64, tally: &mut Tally) {
    let (profile, program) = nth_program(seed, number);
    if !tally.count(&on_memory(&program)) {
        return;
    }

    if let Some(failure) = shrink(profile, seed.wrapping_add(number), on_memory) {
        let ran = CheckedRun { history: failure.history, finding: Some(failure.finding) };
        let seed = format!("{profile}:{}", failure.seed);
        report(&ran, &virtual_criteria(&failure.program), &failure.program, &seed, "");
    }
}

pub(crate) fn replay(program: &Program) -> Tally {
    let mut tally = Tally::default();
    let ran = on_memory(program);
    tally.count(&ran);
    report(&ran, &virtual_criteria(program), program, "none", "");
    tally
}
