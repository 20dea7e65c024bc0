//! Recipe: single flight. One caller fills a cache entry, and all others share its result.
//!
//! A common mistake is to have every request take the lock and check the cache again. The waiters
//! are then served one at a time, and many time out although the value is there. If the fill fails,
//! each of them repeats it. Another mistake is to fill in `with`, or in the request's own future.
//! This entry is an OAuth access token, and a fill uses up its refresh token, so a cancelled fill
//! discards the only valid one.
//!
//! | If | Then |
//! |---|---|
//! | The entry is missing. | The requests of a process share one task. One process fills, and the others wait as readers, so they continue together. |
//! | The fill is slow. | The other processes fail with `Contended` after their `wait`, which is 10 s by default. |
//! | The fill fails. | That process's requests share the error. Each other process tries once, in turn. |
//! | A caller is cancelled. | The task continues. |
//! | The process shuts down. | Await [`Tokens::finish_fills`] after the last request. `Locker::shutdown` would not wait for a fill whose lease is lost. |
//! | The lease is lost. | The fill continues and stores its token. Another process may send the used token meanwhile, and its requests then fail. |
//!
//! No lock can save a token whose response is lost, or whose process crashes before storing it.
//! Some providers also revoke the new token if the old one is sent again. For those, mark the token
//! as used with a conditional write before the call, and call only if that write succeeds.
//!
//! Copy [`Tokens`], and replace its `database` and `refresh` with your cache and your computation.
//!
//! ```text
//! cargo run -p leasehold-redis --example recipe_single_flight
//! ```

mod common;

use std::{
    collections::HashMap,
    error::Error,
    process::ExitCode,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

use common::{BoxError, Environment, ensure, locked, wait_until};
use leasehold::{Locker, Mode, Runtime};
use tokio::{
    sync::{broadcast, watch},
    task::JoinSet,
};

fn main() -> ExitCode {
    common::run(recipe)
}

/// The result of a fill, in a form that its waiters can share.
type Outcome = Result<String, Arc<dyn Error + Send + Sync>>;

/// The access tokens, as one process sees them.
struct Tokens {
    locker: Locker,
    /// The accounts for which a task is running, with the channel to its waiters.
    flights: Mutex<HashMap<String, broadcast::Sender<Outcome>>>,
    database: Arc<Database>,
    provider: Arc<Provider>,
}

impl Tokens {
    /// Returns the account's access token, and refreshes it if necessary. This is cancel safe.
    async fn get(self: Arc<Self>, account: &str) -> Outcome {
        if let Some(token) = self.database.access_token(account).await? {
            return Ok(token);
        }

        let mut outcome = locked(&self.flights)
            .entry(account.to_owned())
            .or_insert_with(|| {
                tokio::spawn(Arc::clone(&self).run_flight(account.to_owned()));
                broadcast::Sender::new(1)
            })
            .subscribe();
        outcome.recv().await.map_err(BoxError::from)?
    }

    /// Waits for the fills that are running, even if all their callers were cancelled.
    async fn finish_fills(&self) {
        let flights: Vec<_> =
            locked(&self.flights).values().map(broadcast::Sender::subscribe).collect();
        for mut flight in flights {
            let _outcome = flight.recv().await;
        }
    }

    /// Fills the entry, and sends the outcome to the waiters in this process.
    async fn run_flight(self: Arc<Self>, account: String) {
        // The fill has its own task, so that a panic reaches the waiters as an error.
        let fill = tokio::spawn(Arc::clone(&self).fill(account.clone()));
        let outcome = fill.await.unwrap_or_else(|panic| Err(panic.into()));

        if let Some(waiters) = locked(&self.flights).remove(&account) {
            let _all_may_be_cancelled = waiters.send(outcome.map_err(Arc::from));
        }
    }

    /// Refreshes the token, unless another process does.
    async fn fill(self: Arc<Self>, account: String) -> Result<String, BoxError> {
        let key = refresh_key(&account);

        // Unlike `with`, a guard lets the refresh finish if the lease is lost.
        let _guard = match self.locker.lock(&key).fail_fast().await {
            Err(error) if error.is_retryable() => {
                drop(self.locker.read(&key).await?);
                if let Some(token) = self.database.access_token(&account).await? {
                    return Ok(token);
                }
                // The other process has failed.
                self.locker.lock(&key).await?
            }
            result => result?,
        };

        match self.database.access_token(&account).await? {
            Some(token) => Ok(token),
            None => self.refresh(&account).await,
        }
    }

    async fn refresh(&self, account: &str) -> Result<String, BoxError> {
        // A hung call would keep the lock, but a timeout can lose the token. Give the provider's
        // client a generous one.
        let used = self.database.refresh_token(account).await?;
        let grant = self.provider.exchange(used).await?;

        // A fence would reject this write after a lost lease, so it depends on the used token
        // instead. It holds the only copy of the new one: retry it if your database can fail.
        self.database.replace(account, used, &grant).await?;
        Ok(grant.access_token)
    }
}

fn refresh_key(account: &str) -> String {
    format!("refresh:{account}")
}

// The rest of this file simulates the database and the provider, and checks the recipe.

const ACCOUNT: &str = "acme";
const PROCESSES: usize = 4;
const REQUESTS: usize = 2_000;
const DATABASE_LATENCY: Duration = Duration::from_millis(5);

struct Grant {
    access_token: String,
    refresh_token: u64,
}

#[derive(Default)]
struct Row {
    /// `None` once it has expired.
    access_token: Option<String>,
    refresh_token: u64,
}

#[derive(Default)]
struct Database(Mutex<HashMap<String, Row>>);

impl Database {
    async fn access_token(&self, account: &str) -> Result<Option<String>, BoxError> {
        self.query(account, |row| row.access_token.clone()).await
    }

    async fn refresh_token(&self, account: &str) -> Result<u64, BoxError> {
        self.query(account, |row| row.refresh_token).await
    }

    /// `UPDATE … WHERE refresh_token = $used`, which leaves the tokens of a newer login alone.
    async fn replace(&self, account: &str, used: u64, grant: &Grant) -> Result<(), BoxError> {
        let update = |row: &mut Row| {
            if row.refresh_token == used {
                row.access_token = Some(grant.access_token.clone());
                row.refresh_token = grant.refresh_token;
            }
        };
        self.query(account, update).await
    }

    async fn query<T>(
        &self,
        account: &str,
        statement: impl FnOnce(&mut Row) -> T + Send,
    ) -> Result<T, BoxError> {
        Runtime::tokio().sleep(DATABASE_LATENCY).await;
        Ok(statement(locked(&self.0).entry(account.to_owned()).or_default()))
    }
}

/// An OAuth provider that accepts each refresh token once.
#[derive(Default)]
struct Provider {
    valid_token: Mutex<u64>,
    calls: AtomicUsize,
    is_down: AtomicBool,
    /// While this is set, the response to a valid token is delayed.
    is_stalled: watch::Sender<bool>,
}

impl Provider {
    async fn exchange(&self, refresh_token: u64) -> Result<Grant, BoxError> {
        let response = {
            let mut valid_token = locked(&self.valid_token);
            self.calls.fetch_add(1, Ordering::SeqCst);
            ensure(refresh_token == *valid_token, "invalid_grant")?;

            ensure(!self.is_down.load(Ordering::SeqCst), "the provider is down").map(|()| {
                *valid_token += 1;
                Grant { access_token: format!("access-{valid_token}"), refresh_token: *valid_token }
            })
        };

        self.is_stalled.subscribe().wait_for(|is_stalled| !is_stalled).await?;
        response
    }
}

struct Service {
    processes: Vec<Arc<Tokens>>,
    database: Arc<Database>,
    provider: Arc<Provider>,
}

impl Service {
    async fn start(env: &Environment) -> Result<Self, BoxError> {
        let database = Arc::<Database>::default();
        let provider = Arc::<Provider>::default();
        let mut processes = Vec::new();
        for number in 0..PROCESSES {
            processes.push(Arc::new(Tokens {
                locker: env.locker(&format!("web-{number}")).await?,
                flights: Mutex::default(),
                database: Arc::clone(&database),
                provider: Arc::clone(&provider),
            }));
        }
        Ok(Self { processes, database, provider })
    }

    /// Expires the access token and sends requests. Returns when they all wait for the provider,
    /// which is stalled.
    async fn stall(&self, count: usize) -> Result<JoinSet<Outcome>, BoxError> {
        wait_until("earlier flights have ended", async || {
            Ok(self.processes.iter().all(|process| locked(&process.flights).is_empty()))
        })
        .await?;
        self.database.query(ACCOUNT, |row| row.access_token = None).await?;
        self.provider.calls.store(0, Ordering::SeqCst);
        self.provider.is_stalled.send_replace(true);

        let processes = self.processes.iter().cycle().take(count);
        let requests = processes.map(|process| Arc::clone(process).get(ACCOUNT)).collect();
        wait_until("all requests wait", async || Ok(self.calls() > 0 && self.waiters() == count))
            .await?;
        Ok(requests)
    }

    fn resume(&self) {
        self.provider.is_stalled.send_replace(false);
    }

    fn calls(&self) -> usize {
        self.provider.calls.load(Ordering::SeqCst)
    }

    fn waiters(&self) -> usize {
        let waiters_in = |process: &Arc<Tokens>| {
            locked(&process.flights).get(ACCOUNT).map_or(0, broadcast::Sender::receiver_count)
        };
        self.processes.iter().map(waiters_in).sum()
    }

    /// Sends a request to a process other than the one that got the first request of `stall`.
    async fn get_elsewhere(&self) -> Outcome {
        Arc::clone(&self.processes[1]).get(ACCOUNT).await
    }

    fn ensure_token_is_kept(&self) -> Result<(), BoxError> {
        let stored = locked(&self.database.0)[ACCOUNT].refresh_token;
        ensure(stored == *locked(&self.provider.valid_token), "the refresh token is lost")
    }
}

async fn recipe(env: &Environment) -> Result<String, BoxError> {
    let service = Service::start(env).await?;
    let admin = env.locker("admin").await?;

    let served = stampede(&service, &admin).await?;
    let failed_calls = failing_provider(&service).await?;
    cancelled_caller(&service).await?;
    lost_lease(&service, &admin).await?;
    shutdown_after_a_lost_lease(&service, &admin).await?;

    Ok(format!(
        "{served} requests shared one fill; as many made {failed_calls} calls to a failing \
         provider; the token survived a cancellation, a lost lease and a shutdown"
    ))
}

/// Returns how many requests were served.
async fn stampede(service: &Service, admin: &Locker) -> Result<usize, BoxError> {
    let requests = service.stall(REQUESTS).await?;
    wait_until("each other process waits as one reader", async || {
        let waiters = admin.inspect(refresh_key(ACCOUNT)).await?.waiters;
        Ok(waiters.iter().map(|waiter| waiter.mode).eq([Mode::READ; PROCESSES - 1]))
    })
    .await?;
    service.resume();

    let tokens = requests.join_all().await.into_iter().collect::<Result<Vec<_>, _>>()?;
    ensure(service.calls() == 1, format_args!("{} fills", service.calls()))?;
    ensure(tokens.iter().all(|token| *token == tokens[0]), "the requests got different tokens")?;
    Ok(tokens.len())
}

/// Returns how often the provider was called.
async fn failing_provider(service: &Service) -> Result<usize, BoxError> {
    service.provider.is_down.store(true, Ordering::SeqCst);
    let requests = service.stall(REQUESTS).await?;
    service.resume();

    for result in requests.join_all().await {
        let is_shared = matches!(&result, Err(error) if error.to_string().contains("is down"));
        ensure(is_shared, format_args!("a request during the outage: {result:?}"))?;
    }
    let calls = service.calls();
    ensure(calls <= PROCESSES, format_args!("{calls} calls during the outage"))?;

    // The failure is not remembered.
    service.provider.is_down.store(false, Ordering::SeqCst);
    service.get_elsewhere().await?;
    Ok(calls)
}

async fn cancelled_caller(service: &Service) -> Result<(), BoxError> {
    service.stall(1).await?.shutdown().await;
    service.resume();

    service.get_elsewhere().await?;
    ensure(service.calls() == 1, "the fill was repeated after a cancellation")?;
    service.ensure_token_is_kept()
}

async fn lost_lease(service: &Service, admin: &Locker) -> Result<(), BoxError> {
    let request = service.stall(1).await?;
    admin.revoke(refresh_key(ACCOUNT)).await?;

    // The key is free, so another process tries the used token.
    let rival = service.get_elsewhere().await;
    ensure(rival.is_err() && service.calls() == 2, format_args!("the rival got {rival:?}"))?;

    service.resume();
    for result in request.join_all().await {
        ensure(result? == service.get_elsewhere().await?, "the rival's retry got another token")?;
    }
    service.ensure_token_is_kept()
}

async fn shutdown_after_a_lost_lease(service: &Service, admin: &Locker) -> Result<(), BoxError> {
    service.stall(1).await?.shutdown().await;
    admin.revoke(refresh_key(ACCOUNT)).await?;

    service.resume();
    service.processes[0].finish_fills().await;
    service.ensure_token_is_kept()
}
