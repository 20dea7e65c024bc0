//! The shop of the example `oversell`, in memory: `cargo run -p leasehold-oversell`. Without a
//! command line and without Redis, it is quick to build.

mod buyers;
mod demo;
mod in_memory;
mod report;
mod shop;

fn main() -> std::process::ExitCode {
    demo::exit_code(in_memory::run(demo::Demand::DEFAULT))
}
