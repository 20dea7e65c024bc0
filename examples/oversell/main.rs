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
mod crowd;
mod in_memory;
mod in_redis;
mod play;
mod report;
mod shop;

use std::process::ExitCode;

use args::Args;
use play::{Demand, Problem, play};

fn main() -> ExitCode {
    let args = Args::read();
    play::exit_code(if args.worker { in_redis::work().map(|()| true) } else { present(&args) })
}

fn present(args: &Args) -> Result<bool, Problem> {
    let demand = Demand { buyers: args.buyers, items: args.items };
    let Some(url) = &args.redis else {
        return in_memory::present(demand);
    };
    let market = in_redis::Market::open(url)?;
    play(demand, market.place(), |demand, locked| market.round(demand, locked))
}
