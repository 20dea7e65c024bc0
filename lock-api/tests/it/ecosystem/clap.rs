//! clap: a command that parses a key and a TTL, and runs on one machine at a time.

use std::time::Duration;

use clap::Parser;
use leasehold::{LockKey, Locker, Ttl};
use leasehold_memory::MemoryBackend;

/// Runs a job unless it runs elsewhere.
#[derive(Parser)]
struct Arguments {
    /// The key to lock.
    key: LockKey,
    /// How long the lock lasts if this machine fails.
    #[arg(long, default_value = "30s")]
    ttl: Ttl,
}

async fn run(locker: &Locker, arguments: Arguments) -> leasehold::Result<&'static str> {
    let Arguments { key, ttl } = arguments;
    let Some(guard) = locker.lock(key).ttl(ttl.into()).keep_alive().try_acquire().await? else {
        return Ok("runs elsewhere");
    };

    // The work goes here. `finish` fails if the lease was lost meanwhile.
    guard.finish().await?;
    Ok("done")
}

#[tokio::test]
async fn lock_key_and_ttl_parse_as_arguments() -> Result<(), Box<dyn std::error::Error>> {
    let locker = Locker::new(MemoryBackend::new());

    let arguments = Arguments::try_parse_from(["job", "cleanup", "--ttl", "20s"])?;
    assert_eq!((arguments.key.as_str(), arguments.ttl.get()), ("cleanup", Duration::from_secs(20)));
    assert_eq!(run(&locker, arguments).await?, "done");

    let _other_holder = locker.acquire("cleanup").await?;
    assert_eq!(
        run(&locker, Arguments::try_parse_from(["job", "cleanup"])?).await?,
        "runs elsewhere"
    );

    assert!(Arguments::try_parse_from(["job", "cleanup", "--ttl", "soon"]).is_err());
    Ok(())
}
