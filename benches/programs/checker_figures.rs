//! How long the checkers take: runs that bench.

mod forward;

fn main() -> std::io::Result<std::process::ExitCode> {
    forward::to_cargo("bench -p leasehold-benches --bench checkers")
}
