//! A shop that oversells without a lock, but not with one.
//!
//! Fifty buyers want one of ten items at the same time. A sale reads the stock, does some work and
//! writes the new stock, so concurrent sales can interleave. The demo runs once without a lock and
//! once with one, and prints both results.
//!
//! ```text
//! cargo run --example oversell
//! cargo run --example oversell -- --redis redis://127.0.0.1:6379
//! ```

mod args;
mod buyers;
mod demo;
mod in_memory;
mod in_redis;
mod report;
mod shop;

use std::process::ExitCode;

use args::Args;
use demo::{BoxError, Demand, run_demo};

fn main() -> ExitCode {
    let args = Args::read();
    demo::exit_code(if args.worker { in_redis::work().map(|()| true) } else { run(&args) })
}

fn run(args: &Args) -> Result<bool, BoxError> {
    let demand = Demand { buyers: args.buyers, items: args.items };
    let Some(url) = &args.redis else {
        return in_memory::run(demand);
    };
    let redis = in_redis::RedisDemo::open(url)?;
    run_demo(demand, redis.setup(), |demand, locked| redis.run_round(demand, locked))
}
