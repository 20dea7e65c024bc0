//! Recipe: a money transfer that locks both accounts.
//!
//! A common approach is to sort the two keys and nest their locks. Sorting prevents a deadlock
//! between opposite transfers, but a transfer to the same account still waits for itself, and the
//! first lease can expire during the wait for the second. This example rejects self-transfers,
//! locks both accounts together, and cancels the work if either lease is lost.
//!
//! A cancellation or a crash can happen between the debit and the credit. Each change is therefore
//! recorded under the transfer's ID, so that a retry completes the transfer without applying
//! anything twice.
//!
//! If both accounts are in one database, use a transaction instead. Locks are for systems that
//! can't share a transaction. Each system should also check fencing tokens, as in
//! `recipe_inventory`.
//!
//! ```text
//! cargo run -p leasehold-redis --example recipe_transfer
//! ```

mod common;

use std::{process::ExitCode, sync::Arc, time::Duration};

use common::{BoxError, Database, Environment, ensure, simulate_work};
use leasehold::Locker;
use tokio::task::JoinSet;

const ACCOUNTS: usize = 4;
const OPENING_BALANCE: i64 = 100;

fn main() -> ExitCode {
    common::run(recipe)
}

#[derive(Debug, PartialEq, Eq)]
enum Outcome {
    Done,
    SameAccount,
    TooLittle,
}

#[derive(Clone, Copy)]
struct Transfer {
    /// Chosen and saved before the first attempt, and reused by each retry. Numbers start at 1,
    /// because entry 0 is the opening balance.
    number: usize,
    from: usize,
    to: usize,
    /// Unsigned, because a negative amount would debit `to` without checking its balance.
    amount: u32,
}

/// The accounts. Each is a table of entries, by the number of their transfer.
#[derive(Clone)]
struct Bank(Arc<Database>);

impl Bank {
    /// Writes an entry. Writing the same one again changes nothing.
    async fn write_entry(
        &self,
        account: usize,
        number: usize,
        change: i64,
    ) -> Result<(), BoxError> {
        self.0.write(&format!("account:{account}"), number, change).await
    }

    /// Moves the money. The caller must hold the locks of both accounts. This can be cancelled at
    /// any point and retried.
    async fn apply(&self, locker: &Locker, transfer: Transfer) -> Result<Outcome, BoxError> {
        let Transfer { number, from, to, amount } = transfer;
        let amount = i64::from(amount);
        let source_entries = self.0.read(&format!("account:{from}")).await?;
        if !source_entries.contains_key(&number) && source_entries.values().sum::<i64>() < amount {
            return Ok(Outcome::TooLittle);
        }

        for (account, change) in [(from, -amount), (to, amount)] {
            simulate_work(locker, 1).await;
            self.write_entry(account, number, change).await?;
        }
        Ok(Outcome::Done)
    }

    async fn balances(&self) -> Result<Vec<i64>, BoxError> {
        let mut balances = Vec::new();
        for account in 0..ACCOUNTS {
            balances.push(self.0.read(&format!("account:{account}")).await?.values().sum());
        }
        Ok(balances)
    }
}

/// After an error, the transfer may be half done. Retry it with the same number until it succeeds.
async fn transfer(locker: &Locker, bank: &Bank, transfer: Transfer) -> Result<Outcome, BoxError> {
    let Transfer { from, to, .. } = transfer;
    if from == to {
        return Ok(Outcome::SameAccount);
    }

    // Acquires both locks or neither: atomically if the server can, and otherwise in sorted order,
    // which prevents deadlocks. `with` cancels its body when either lease is lost.
    let accounts = [from, to].map(|account| format!("account:{account}"));
    let both = locker.lock_all(accounts).wait(Duration::from_secs(30));
    both.with(async |_lease| bank.apply(locker, transfer).await).await?
}

async fn recipe(env: &Environment) -> Result<String, BoxError> {
    let bank = Bank(Arc::clone(&env.database));
    for account in 0..ACCOUNTS {
        bank.write_entry(account, 0, OPENING_BALANCE).await?;
    }

    let mut transfers = JoinSet::new();
    for from in 0..ACCOUNTS {
        for to in 0..ACCOUNTS {
            let locker = env.locker(&format!("{from}-to-{to}")).await?;
            let bank = bank.clone();
            let number = 1 + from * ACCOUNTS + to;
            let request = Transfer { number, from, to, amount: 40 };
            transfers.spawn(async move { transfer(&locker, &bank, request).await });
        }
    }

    let mut done = 0;
    let mut self_transfers = 0;
    let mut underfunded = 0;
    while let Some(transfer) = transfers.join_next().await {
        match transfer?? {
            Outcome::Done => done += 1,
            Outcome::SameAccount => self_transfers += 1,
            Outcome::TooLittle => underfunded += 1,
        }
    }

    // This transfer was interrupted after the debit, and another process retries it.
    let locker = env.locker("repeats").await?;
    let interrupted = Transfer { number: 100, from: 0, to: 1, amount: 1 };
    bank.write_entry(interrupted.from, interrupted.number, -i64::from(interrupted.amount)).await?;
    let missing = OPENING_BALANCE * 4 - bank.balances().await?.iter().sum::<i64>();
    ensure(
        missing == i64::from(interrupted.amount),
        format_args!("{missing} are missing halfway"),
    )?;
    let retried = transfer(&locker, &bank, interrupted).await?;
    ensure(retried == Outcome::Done, format_args!("repeated: {retried:?}"))?;

    let balances = bank.balances().await?;
    let total: i64 = balances.iter().sum();
    ensure(balances.iter().all(|&balance| balance >= 0), format_args!("overdrawn: {balances:?}"))?;
    ensure(
        total == OPENING_BALANCE * 4,
        format_args!("{total} are left of {}: {balances:?}", OPENING_BALANCE * 4),
    )?;
    ensure(
        self_transfers == ACCOUNTS,
        format_args!("{self_transfers} of {ACCOUNTS} to the same account were refused"),
    )?;

    Ok(format!(
        "{done} transfers, {underfunded} refused for lack of money, the total is still {total}"
    ))
}
