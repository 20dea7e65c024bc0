//! An inventory that must not sell more than it has.

use std::sync::Arc;

use leasehold::{
    Config, Locker, async_trait,
    fenced::{Admission, Fence, FenceGate},
};
use leasehold_testkit::{
    harness::{End, Node, SimStore, Subject},
    proptest::strategy::{Just, Strategy},
};

// The service. Its guard is not renewed and does not stop the work, so faults show quickly. In
// production, prefer `lock(key).with(…)`.

/// Sells what is in stock, one sale at a time.
pub struct Shop {
    locker: Locker,
    stock: Arc<dyn Stock>,
}

/// Stores the item count. A rejected access returns `None` and has no effect.
#[async_trait]
pub trait Stock: Send + Sync {
    async fn count(&self, fence: Fence) -> Option<u32>;
    async fn set_count(&self, fence: Fence, count: u32) -> Option<()>;
}

/// The outcome of a sale.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sale {
    Sold,
    SoldOut,
    TryLater,
}

impl Shop {
    pub async fn sell(&self) -> Sale {
        let Ok(lease) = self.locker.lock("stock").without_keep_alive().await else {
            return Sale::TryLater;
        };
        let Some(count) = self.stock.count(lease.fence()).await else { return Sale::TryLater };
        let Some(left) = count.checked_sub(1) else { return Sale::SoldOut };

        // This check is no proof: the process may be paused right after it.
        if !lease.is_valid() {
            return Sale::TryLater;
        }
        let written = self.stock.set_count(lease.fence(), left).await;
        written.map_or(Sale::TryLater, |()| Sale::Sold)
    }
}

// The simulated store.

/// The number of items, and the newest fence that was seen.
pub struct Shelf {
    count: u32,
    gate: Option<FenceGate>,
}

impl Shelf {
    fn admits(&mut self, fence: Fence) -> bool {
        self.gate.as_mut().is_none_or(|gate| gate.admit(fence) == Admission::Admitted)
    }
}

struct FakeStock(SimStore<Shelf>);

#[async_trait]
impl Stock for FakeStock {
    async fn count(&self, fence: Fence) -> Option<u32> {
        self.0.access("read", move |shelf| shelf.admits(fence).then_some(shelf.count)).await
    }

    async fn set_count(&self, fence: Fence, count: u32) -> Option<()> {
        self.0.access("write", move |shelf| shelf.admits(fence).then(|| shelf.count = count)).await
    }
}

// The harness adapter.

/// The initial stock.
const ITEMS: u32 = 2;

/// Sells one item.
#[derive(Clone, Debug)]
pub struct Sell;

/// The inventory, with or without a stock that checks fences.
pub struct Inventory {
    pub fenced: bool,
}

impl Subject for Inventory {
    type Store = Shelf;
    type Service = Shop;
    type Op = Sell;
    type Out = Sale;

    fn store(&self) -> Shelf {
        Shelf { count: ITEMS, gate: self.fenced.then(FenceGate::default) }
    }

    fn shows(shelf: &Shelf) -> Option<String> {
        Some(format!("{} left", shelf.count))
    }

    fn service(&self, node: &Node, store: SimStore<Shelf>) -> Shop {
        Shop { locker: node.locker_with(Config::default()), stock: Arc::new(FakeStock(store)) }
    }

    fn operations(&self) -> impl Strategy<Value = Sell> {
        Just(Sell)
    }

    async fn call(shop: &Shop, _: Sell) -> Option<Sale> {
        Some(shop.sell().await)
    }

    fn holds(&self, end: &End<'_, Self>) -> Result<(), String> {
        let sold = end.outputs().filter(|sale| **sale == Sale::Sold).count();
        if sold <= ITEMS as usize { Ok(()) } else { Err(format!("oversold: {sold} of {ITEMS}")) }
    }
}
