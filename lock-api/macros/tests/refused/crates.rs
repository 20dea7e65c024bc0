use leasehold::{Locker, Result, with_lock};

#[with_lock(crate = 7, locker = locker, key = "k")]
async fn no_path(locker: &Locker) -> Result<()> {
    Ok(())
}

#[with_lock(crate = leasehold, crate = leasehold, locker = locker, key = "k")]
async fn twice(locker: &Locker) -> Result<()> {
    Ok(())
}

fn main() {}
