//! Benchmarks the lock checker on contended histories, one model step, and generated programs.

use std::hint::black_box;

use criterion::{Criterion, Throughput, criterion_group, criterion_main};
use leasehold_memory::MemoryBackend;
use leasehold_selftest::{
    differential::{Shape, busy_history},
    models::{Register, RegisterOp, RegisterRet},
};
use leasehold_testkit::{
    __internal::{Profile, generate, on_virtual_time},
    history::{Model as _, Options, Window, check},
};

/// Operations, clients, and lost responses per thousand.
const HISTORIES: [(usize, usize, u32); 3] = [(1_000, 5, 0), (10_000, 20, 10), (100_000, 50, 0)];

fn checkers(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("checkers");
    group.sample_size(10);
    for (operations, clients, lost) in HISTORIES {
        let shape = Shape { operations, clients, ttl_ns: 3_000, lost, waits: false };
        let history = busy_history(shape, 1).unwrap_or_else(|error| panic!("{error}"));
        group.throughput(Throughput::Elements(operations as u64));
        let name = format!("lock, {operations} operations of {clients} clients, {lost} ‰ lost");
        group.bench_function(name, |bench| {
            bench.iter(|| assert!(check(&history, &Options::default()).verdict.is_ok()));
        });
    }
    group.throughput(Throughput::Elements(1));
    group.bench_function("a step of the register model", |bench| {
        let model = Register { initial: 0 };
        let (state, window) = (model.init(), Window { from_ns: 0, to_ns: 1 });
        let mut next = Vec::new();
        bench.iter(|| {
            next.clear();
            let written = Some(&RegisterRet::Written);
            model.step(black_box(&state), &RegisterOp::Write(1), written, window, &mut next);
            black_box(&next);
        });
    });
    group.bench_function("a generated program, recorded and checked", |bench| {
        let mut seed = 0;
        bench.iter(|| {
            seed += 1;
            let ran = on_virtual_time(&generate(Profile::Grid, seed), MemoryBackend::with_runtime);
            assert!(ran.finding.is_none());
        });
    });
    group.finish();
}

criterion_group!(benches, checkers);
criterion_main!(benches);
