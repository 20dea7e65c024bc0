#[tokio::main(flavor = "current_thread")]
#[leasehold::with_lock(locker = locker().await, key = "k")]
async fn main() -> leasehold::Result<()> {
    Ok(())
}
