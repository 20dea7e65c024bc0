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

use common::{Database, Place, Problem, ensure, work};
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
    async fn enter(&self, account: usize, number: usize, change: i64) -> Result<(), Problem> {
        self.0.write(&format!("account:{account}"), number, change).await
    }

    /// Moves the money, which is correct only while nobody else changes the two accounts. It can be
    /// stopped anywhere, and repeated.
    async fn shift(&self, locker: &Locker, transfer: Transfer) -> Result<Outcome, Problem> {
        let Transfer { number, from, to, amount } = transfer;
        let amount = i64::from(amount);
        let giver = self.0.read(&format!("account:{from}")).await?;
        if !giver.contains_key(&number) && giver.values().sum::<i64>() < amount {
            return Ok(Outcome::TooLittle);
        }

        for (account, change) in [(from, -amount), (to, amount)] {
            work(locker, 1).await;
            self.enter(account, number, change).await?;
        }
        Ok(Outcome::Done)
    }

    async fn balances(&self) -> Result<Vec<i64>, Problem> {
        let mut balances = Vec::new();
        for account in 0..ACCOUNTS {
            balances.push(self.0.read(&format!("account:{account}")).await?.values().sum());
        }
        Ok(balances)
    }
}

/// After an error, the transfer may be half done. Repeat it with the same number until there is no
/// error.
async fn transfer(locker: &Locker, bank: &Bank, transfer: Transfer) -> Result<Outcome, Problem> {
    let Transfer { from, to, .. } = transfer;
    if from == to {
        return Ok(Outcome::SameAccount);
    }

    // Takes both locks or neither: at once if the server can do that, otherwise in the same order
    // for everybody. So nobody waits for a lower account while holding a higher one. `with` stops
    // its body when either lease is lost.
    let accounts = [from, to].map(|account| format!("account:{account}"));
    let both = locker.lock_all(accounts).wait(Duration::from_secs(30)).keep_alive();
    both.with(async |_lease| bank.shift(locker, transfer).await).await?
}

async fn recipe(place: &Place) -> Result<String, Problem> {
    let bank = Bank(Arc::clone(&place.database));
    for account in 0..ACCOUNTS {
        bank.enter(account, 0, OPENING_BALANCE).await?;
    }

    let mut transfers = JoinSet::new();
    for from in 0..ACCOUNTS {
        for to in 0..ACCOUNTS {
            let locker = place.locker(&format!("{from}-to-{to}")).await?;
            let bank = bank.clone();
            let number = 1 + from * ACCOUNTS + to;
            let asked = Transfer { number, from, to, amount: 40 };
            transfers.spawn(async move { transfer(&locker, &bank, asked).await });
        }
    }

    let mut done = 0;
    let mut same = 0;
    let mut too_little = 0;
    while let Some(transfer) = transfers.join_next().await {
        match transfer?? {
            Outcome::Done => done += 1,
            Outcome::SameAccount => same += 1,
            Outcome::TooLittle => too_little += 1,
        }
    }

    // This transfer was cut off after the debit. Another process repeats it.
    let locker = place.locker("repeats").await?;
    let cut = Transfer { number: 100, from: 0, to: 1, amount: 1 };
    bank.enter(cut.from, cut.number, -i64::from(cut.amount)).await?;
    let missing = OPENING_BALANCE * 4 - bank.balances().await?.iter().sum::<i64>();
    ensure(missing == i64::from(cut.amount), format_args!("{missing} are missing halfway"))?;
    let repeated = transfer(&locker, &bank, cut).await?;
    ensure(repeated == Outcome::Done, format_args!("repeated: {repeated:?}"))?;

    let balances = bank.balances().await?;
    let total: i64 = balances.iter().sum();
    ensure(balances.iter().all(|&balance| balance >= 0), format_args!("overdrawn: {balances:?}"))?;
    ensure(
        total == OPENING_BALANCE * 4,
        format_args!("{total} are left of {}: {balances:?}", OPENING_BALANCE * 4),
    )?;
    ensure(
        same == ACCOUNTS,
        format_args!("{same} of {ACCOUNTS} to the same account were refused"),
    )?;

    Ok(format!(
        "{done} transfers, {too_little} refused for lack of money, the total is still {total}"
    ))
}
