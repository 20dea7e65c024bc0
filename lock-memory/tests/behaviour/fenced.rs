//! Tests `FencedMemory`.

use leasehold_memory::FencedMemory;
use leasehold_testkit::suite::check_fenced_store;

#[tokio::test]
async fn fenced_memory_passes_check_fenced_store() {
    check_fenced_store(&FencedMemory::new()).await;
}
