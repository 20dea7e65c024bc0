//! Runs the `checkers` benchmark under its former name.

mod forward;

fn main() -> std::io::Result<std::process::ExitCode> {
    forward::to_cargo("bench -p leasehold-benches --bench checkers")
}
