//! Recipe: three layers of protection against duplicate payments.
//!
//! A common mistake is to rely on the lock alone: lock, check for a payment, and charge. If the
//! lease expires during the charge, a second process finds no payment and charges again. An
//! idempotency key alone is not enough either, because two clicks have two keys.
//!
//! A typo in a key template, such as `payment:{orderId}` for the argument `order_id`, could lock
//! all orders or none. In Leasehold it is a compile error.
//!
//! | Layer | Protects against |
//! |---|---|
//! | Idempotency key | A client's retry, which gets the original receipt |
//! | Lock on the order | Concurrent attempts from two clicks or two processes |
//! | Database constraint on a row written *before* the charge | A stale lock holder |
//!
//! The card provider always gets the idempotency key of the first attempt, so any later attempt can
//! finish an interrupted payment. If the provider declines permanently, delete the pending row to
//! allow a new payment. A pending payment needs manual review once the provider has forgotten its
//! key, often after a day.
//!
//! ```text
//! cargo run -p leasehold-redis --example recipe_payment
//! cargo run -p leasehold-redis --example recipe_payment -- --redis redis://127.0.0.1:6379
//! ```

mod common;

use std::{
    collections::BTreeMap,
    process::ExitCode,
    sync::{Arc, Mutex},
};

use common::{BoxError, Environment, ensure, locked, simulate_work};
use leasehold::{Locker, with_lock};
use rusqlite::{Connection, params};
use tokio::task::JoinSet;

const ORDERS: u32 = 5;

fn main() -> ExitCode {
    common::run(recipe)
}

#[derive(Debug)]
enum PayError {
    /// The order was paid under another idempotency key.
    AlreadyPaid,
    Lock(leasehold::Error),
    Database(rusqlite::Error),
}

impl From<leasehold::Error> for PayError {
    fn from(error: leasehold::Error) -> Self {
        Self::Lock(error)
    }
}

impl From<rusqlite::Error> for PayError {
    fn from(error: rusqlite::Error) -> Self {
        Self::Database(error)
    }
}

/// The card provider. If it has charged under a key before, it returns the same receipt and does
/// not charge again.
#[derive(Default)]
struct Provider {
    receipts: Mutex<BTreeMap<String, String>>,
    charges: Mutex<BTreeMap<u32, u32>>,
}

impl Provider {
    fn charge(&self, order: u32, idempotency_key: &str) -> String {
        let mut receipts = locked(&self.receipts);
        let charge_card = || {
            *locked(&self.charges).entry(order).or_default() += 1;
            format!("receipt-{order}")
        };
        receipts.entry(idempotency_key.to_owned()).or_insert_with(charge_card).clone()
    }
}

/// One process of the shop.
#[derive(Clone)]
struct Payments {
    locker: Locker,
    database: Arc<Mutex<Connection>>,
    provider: Arc<Provider>,
}

impl Payments {
    #[with_lock(locker = self.locker, key = "payment:{order}", wait = "20s")]
    async fn pay(&self, order: u32, idempotency_key: &str) -> Result<String, PayError> {
        self.settle(order, idempotency_key).await
    }

    /// Charges the order unless it is paid. The database keeps this correct even if two run at
    /// once, so the lock only saves work.
    async fn settle(&self, order: u32, idempotency_key: &str) -> Result<String, PayError> {
        let begin = "INSERT INTO payments (order_id, idempotency_key) VALUES (?1, ?2)
            ON CONFLICT (order_id) DO NOTHING";
        locked(&self.database).execute(begin, params![order, idempotency_key])?;

        let (original_key, receipt) = self.find(order).await?;
        let receipt = match receipt {
            Some(receipt) => receipt,
            // The payment is new, or an earlier attempt was interrupted. Either way, the charge
            // uses the first attempt's key.
            None => self.finish(order, &original_key).await?,
        };

        if original_key == idempotency_key { Ok(receipt) } else { Err(PayError::AlreadyPaid) }
    }

    async fn finish(&self, order: u32, original_key: &str) -> rusqlite::Result<String> {
        simulate_work(&self.locker, 3).await;
        let receipt = self.provider.charge(order, original_key);

        let finish = "UPDATE payments SET receipt = ?2 WHERE order_id = ?1";
        locked(&self.database).execute(finish, params![order, receipt])?;
        Ok(receipt)
    }

    /// Returns the payment's idempotency key, and its receipt if it is finished. The response is
    /// delayed, so it may be stale.
    async fn find(&self, order: u32) -> rusqlite::Result<(String, Option<String>)> {
        let query = "SELECT idempotency_key, receipt FROM payments WHERE order_id = ?1";
        let found = locked(&self.database)
            .query_row(query, [order], |row| Ok((row.get(0)?, row.get(1)?)))?;
        simulate_work(&self.locker, 2).await;
        Ok(found)
    }
}

async fn recipe(env: &Environment) -> Result<String, BoxError> {
    let database = Connection::open_in_memory()?;
    database.execute_batch(
        "CREATE TABLE payments (order_id INTEGER PRIMARY KEY, idempotency_key TEXT NOT NULL UNIQUE, receipt TEXT)",
    )?;
    let database = Arc::new(Mutex::new(database));

    let provider = Arc::<Provider>::default();
    let shop = async |name: &str| {
        let database = Arc::clone(&database);
        let provider = Arc::clone(&provider);
        Ok::<_, BoxError>(Payments { locker: env.locker(name).await?, database, provider })
    };

    // Each order gets two clicks and one retry of each, spread over four processes.
    let mut attempts = JoinSet::new();
    for process in 0..4 {
        let shop = shop(&format!("shop-{process}")).await?;
        for order in 1..=ORDERS {
            let shop = shop.clone();
            let key = format!("order-{order}-click-{}", process % 2);
            attempts.spawn(async move { (order, shop.pay(order, &key).await) });
        }
    }

    let mut receipts = BTreeMap::<u32, Vec<String>>::new();
    let mut rejected = 0;
    while let Some(attempt) = attempts.join_next().await {
        match attempt? {
            (order, Ok(receipt)) => receipts.entry(order).or_default().push(receipt),
            (_, Err(PayError::AlreadyPaid)) => rejected += 1,
            (order, Err(PayError::Lock(error))) => {
                return Err(format!("order {order}: {error}").into());
            }
            (_, Err(PayError::Database(error))) => return Err(error.into()),
        }
    }
    ensure(
        receipts.len() == ORDERS as usize
            && receipts.values().all(|both| both.len() == 2 && both[0] == both[1]),
        format_args!("a click and its retry got different answers: {receipts:?}"),
    )?;
    ensure(rejected == 2 * ORDERS, format_args!("{rejected} second clicks were refused"))?;

    // Two processes both believe that they have the lease. A lock can't rule that out.
    let paused = shop("paused").await?;
    let newer = shop("newer").await?;
    let both = tokio::join!(paused.settle(ORDERS + 1, "paused"), newer.settle(ORDERS + 1, "newer"));
    ensure(
        matches!(both, (Ok(_), Err(PayError::AlreadyPaid)) | (Err(PayError::AlreadyPaid), Ok(_))),
        format_args!("two at once: {both:?}"),
    )?;

    // A process has crashed before the charge, and the customer clicks again.
    let insert_pending = "INSERT INTO payments (order_id, idempotency_key) VALUES (?1, 'died')";
    locked(&database).execute(insert_pending, [ORDERS + 2])?;
    let retry = newer.pay(ORDERS + 2, "again").await;
    ensure(matches!(retry, Err(PayError::AlreadyPaid)), format_args!("after a crash: {retry:?}"))?;

    let charges = locked(&provider.charges);
    ensure(
        charges.len() == ORDERS as usize + 2 && charges.values().all(|&times| times == 1),
        format_args!("charged: {charges:?}"),
    )?;

    Ok(format!("{} orders, {} attempts, each charged once", charges.len(), 4 * ORDERS + 4))
}
