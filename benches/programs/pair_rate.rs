//! Runs the `acquire` benchmark under its former name.

mod forward;

fn main() -> std::io::Result<std::process::ExitCode> {
    forward::to_cargo("run --release -p leasehold-benches -- acquire")
}
