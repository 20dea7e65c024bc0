//! A payment that must be charged once.

use std::{collections::BTreeSet, sync::Arc};

use leasehold::{Config, Locker, async_trait};
use leasehold_testkit::{
    harness::{End, Node, SimStore, Subject},
    proptest::strategy::Strategy,
};

// The service. Its plain guard does not stop the work, so faults show quickly. In production,
// prefer `lock(key).with(…)`.

/// Charges orders at a bank.
pub struct Till {
    locker: Locker,
    bank: Arc<dyn Bank>,
    idempotent: bool,
}

/// The bank and the shop's records. The bank is a third party, so it can't be fenced.
#[async_trait]
pub trait Bank: Send + Sync {
    async fn is_paid(&self, order: u32) -> bool;
    /// Charges the order, unless the idempotency key has been used before.
    async fn charge(&self, order: u32, key: Option<String>);
    async fn note_paid(&self, order: u32);
}

/// The outcome of a payment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Payment {
    Charged,
    AlreadyPaid,
    TryLater,
}

impl Till {
    pub async fn pay(&self, order: u32) -> Payment {
        let locked = self.locker.acquire(format!("order:{order}")).await;
        let Ok(lease) = locked else { return Payment::TryLater };
        if self.bank.is_paid(order).await {
            return Payment::AlreadyPaid;
        }

        if !lease.is_valid() {
            return Payment::TryLater;
        }

        let key = self.idempotent.then(|| format!("order:{order}"));
        self.bank.charge(order, key).await;
        self.bank.note_paid(order).await;
        Payment::Charged
    }
}

// The simulated store.

/// The bank's charges and idempotency keys, and the orders recorded as paid.
#[derive(Default)]
pub struct Books {
    charged: Vec<u32>,
    keys: BTreeSet<String>,
    paid: BTreeSet<u32>,
}

#[async_trait]
impl Bank for SimStore<Books> {
    async fn is_paid(&self, order: u32) -> bool {
        self.access("read", move |books| books.paid.contains(&order)).await
    }

    async fn charge(&self, order: u32, key: Option<String>) {
        let charge = move |books: &mut Books| {
            if key.is_none_or(|key| books.keys.insert(key)) {
                books.charged.push(order);
            }
        };
        self.access("charge", charge).await;
    }

    async fn note_paid(&self, order: u32) {
        self.access("write", move |books| books.paid.insert(order)).await;
    }
}

// The harness adapter.

/// Pays an order.
#[derive(Clone, Debug)]
pub struct Pay(u32);

/// The payment, with or without a key that makes a charge idempotent.
pub struct Paying {
    pub idempotent: bool,
}

impl Subject for Paying {
    type Store = Books;
    type Service = Till;
    type Op = Pay;
    type Out = Payment;
    const POINTS: &'static [&'static str] = &["read", "charge", "write"];

    fn store(&self) -> Books {
        Books::default()
    }

    fn shows(books: &Books) -> Option<String> {
        Some(format!("charged {:?}, noted {:?}", books.charged, books.paid))
    }

    fn service(&self, node: &Node, store: SimStore<Books>) -> Till {
        Till {
            locker: node.locker_with(Config::default()),
            bank: Arc::new(store),
            idempotent: self.idempotent,
        }
    }

    fn operations(&self) -> impl Strategy<Value = Pay> {
        (1_u32..3).prop_map(Pay)
    }

    async fn call(till: &Till, Pay(order): Pay) -> Option<Payment> {
        Some(till.pay(order).await)
    }

    fn holds(&self, end: &End<'_, Self>) -> Result<(), String> {
        let mut seen = BTreeSet::new();
        let duplicate = end.store.charged.iter().find(|order| !seen.insert(**order));
        duplicate.map_or(Ok(()), |order| Err(format!("order {order} was charged twice")))
    }
}
