//! The shop of the example `oversell`, in memory: `cargo run -p leasehold-oversell`. Without a
//! command line and without Redis, it is quick to build.

mod crowd;
mod in_memory;
mod play;
mod report;
mod shop;

fn main() -> std::process::ExitCode {
    play::exit_code(in_memory::present(play::Demand::USUAL))
}
