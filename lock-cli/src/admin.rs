//! `inspect`, `list`, `revoke` and `elect --listen`: keys as operators see them.

use std::{collections::HashSet, mem, time::Duration};

use leasehold::{
    Config, ConfigBuilder, Error, KeyPage, KeyState, Leader, ListRequest, Locker, Runtime, Ttl,
};

use crate::{
    args::{Elect, Inspect, List, Revoke},
    log,
    server::{LAST_WORDS, LOCKER, OutageTimeout, PAUSE, Server, given},
    show,
    status::{Failure, UNAVAILABLE, say},
};

/// How long a page of `list` may take by default. Unlike other calls, it needs many round trips.
const PAGE_TIMEOUT: Duration = Duration::from_secs(10);

/// The settings of a locker that takes no lease, for which only the `op_timeout` matters. Its
/// variable wins over `defaults`.
fn config(defaults: ConfigBuilder) -> Result<Config, Failure> {
    let lookup = |name: &str| given(LOCKER, name).filter(|_| name == "OP_TIMEOUT");
    // A shorter ttl would limit the `op_timeout`.
    let read = || defaults.ttl(Ttl::MAX.get()).variables(lookup)?.build();
    log::with_warnings(read).map_err(|error| Failure::setting(&error.with_variable_under(LOCKER)))
}

/// Connects, asks the server a question, and signs this process off, whatever the answer is.
///
/// The question returns the exit status, 1 for a key that nobody holds. In a quarantine that can't
/// be known yet. It gets no locker if nothing was ever locked on the server.
async fn ask(
    server: &Server,
    defaults: ConfigBuilder,
    question: impl AsyncFnOnce(Option<&Locker>) -> Result<u8, Failure>,
) -> Result<u8, Failure> {
    let config = config(defaults)?;
    let Some(backend) = server.config(false)?.connect_to_look().await? else {
        return question(None).await;
    };
    let is_in_doubt = backend.warn_of_quarantine().await;
    let locker = backend.locker(config);
    let status = question(Some(&locker)).await;
    let _holds_nothing = locker.shutdown(LAST_WORDS).await;
    status.map(|status| if status == 1 && is_in_doubt { UNAVAILABLE } else { status })
}

/// Prints who holds a key, and who waits for it.
pub(crate) async fn inspect(args: &Inspect, server: &Server) -> Result<u8, Failure> {
    let key = leasehold::LockKey::new(&args.key)?;
    let holders = async |locker: Option<&Locker>| {
        let state = match locker {
            Some(locker) => locker.inspect(&key).await?,
            None => KeyState::default(),
        };
        if args.quiet {
            return Ok(u8::from(!state.is_locked()));
        }
        if args.json {
            show::json(&show::Key::new(&key, &state))?;
        } else if state.is_in_use() {
            show::line(show::ROWS)?;
            show::rows(&state).try_for_each(|row| show::line(&row))?;
        }
        Ok(0)
    };
    ask(server, Config::builder(), holders).await
}

/// Prints who leads, and each change, until somebody ends this program.
pub(crate) async fn leaders(args: &Elect, server: &Server) -> Result<u8, Failure> {
    let runtime = Runtime::tokio();
    let away = |error: &Error| say(format_args!("can't see who leads, trying again: {error}"));
    let mut outage_timeout = OutageTimeout::new(&runtime, Duration::MAX, &away);
    let print = |leader: Option<&Leader>| match leader {
        _ if args.json => show::json(&show::Leads::from(leader)),
        Some(leader) => show::line(&format!("{} term {}", leader.holder, leader.term)),
        None => show::line("nobody"),
    };
    let config = config(Config::builder())?;
    let settings = server.config(args.lease.verbose)?;
    let mut said_nobody = false;
    let backend = loop {
        match settings.connect_to_look().await {
            Ok(Some(backend)) => break backend,
            Ok(None) => {
                if !mem::replace(&mut said_nobody, true) {
                    print(None)?;
                }
                runtime.sleep(PAUSE).await;
            }
            Err(error) => outage_timeout.after(error).await?,
        }
    };
    let mut changes = backend.locker(config).election(&args.name).observe();
    loop {
        match changes.next().await {
            Ok(leader) => {
                outage_timeout.renewed();
                if !mem::take(&mut said_nobody) || leader.is_some() {
                    print(leader.as_ref())?;
                }
            }
            Err(error) => outage_timeout.after(error).await?,
        }
    }
}

/// Prints every key in use, page by page, in the order of the server.
pub(crate) async fn list(args: &List, server: &Server) -> Result<u8, Failure> {
    let first = ListRequest::new(&args.prefix)?.page_size(ListRequest::MAX_PAGE)?;
    let pages = async |locker: Option<&Locker>| {
        let Some(locker) = locker else { return Ok(0) };
        let (mut seen, mut request) = (HashSet::new(), first.clone());
        loop {
            let KeyPage { keys, next } = locker.list_page(&request).await?;
            for listed in keys {
                if seen.is_empty() && !args.json {
                    show::line(show::ROW)?;
                }
                // The server can return a name twice.
                if seen.insert(listed.key.clone()) {
                    if args.json {
                        show::json(&show::Key::new(&listed.key, &listed.state))?;
                    } else {
                        show::line(&show::row(&listed.key, &listed.state))?;
                    }
                }
            }
            match next {
                Some(next) => request = first.clone().after(next),
                None => return Ok(0),
            }
        }
    };
    ask(server, Config::builder().op_timeout(PAGE_TIMEOUT), pages).await
}

/// Takes a key away from whoever holds it.
pub(crate) async fn revoke(args: &Revoke, server: &Server) -> Result<u8, Failure> {
    let key = leasehold::LockKey::new(&args.key)?;
    let revoking = async |locker: Option<&Locker>| {
        let leases = match locker {
            Some(locker) => locker.revoke(&key).await?.leases,
            None => 0,
        };
        show::line(&leases.to_string())?;
        Ok(u8::from(leases == 0))
    };
    ask(server, Config::builder(), revoking).await
}
