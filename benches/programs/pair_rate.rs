//! Pairs of an acquire and a release a second, beside the bare commands: runs that bench.

mod forward;

fn main() -> std::io::Result<std::process::ExitCode> {
    forward::to_cargo("run --release -p leasehold-benches -- acquire")
}
