//! Presents two clients of one server as a single backend, so that every case spans two processes.

use std::{collections::BTreeMap, sync::Arc};

use leasehold::{__internal::Mutex, LeaseId, LockBackend, Result, Timestamp};

use crate::call::{Request, Response, backend_by_call};

/// Routes each call to the client that owns its lease id.
///
/// New ids are assigned to the clients alternately. A call without an id goes to the most recently
/// used client, so that it is ordered after that client's requests. Timestamps are translated to
/// and from the first client's clock.
#[derive(Debug)]
pub(super) struct TwoClients {
    clients: [Arc<dyn LockBackend>; 2],
    routes: Mutex<Routes>,
}

#[derive(Debug, Default)]
struct Routes {
    /// The index of the client that owns each id.
    owners: BTreeMap<LeaseId, usize>,
    last_used: usize,
    first_only: bool,
}

/// The client that a call is routed to.
struct Route<'a> {
    client: &'a dyn LockBackend,
    /// How far this client's clock is ahead of the first client's.
    offset_ns: i128,
}

impl Route<'_> {
    fn to_client_clock(&self, instant: &mut Timestamp) {
        shift(instant, self.offset_ns);
    }

    fn to_first_clock(&self, instant: &mut Timestamp) {
        shift(instant, -self.offset_ns);
    }
}

/// Moves `instant` by `nanos`, unless it is `Timestamp::MAX`, which means "never".
fn shift(instant: &mut Timestamp, nanos: i128) {
    if *instant < Timestamp::MAX {
        let shifted = (i128::from(instant.as_nanos()) + nanos).max(0);
        *instant = u64::try_from(shifted).map_or(Timestamp::MAX, Timestamp::from_nanos);
    }
}

impl TwoClients {
    pub(super) fn new(first: Arc<dyn LockBackend>, second: Arc<dyn LockBackend>) -> Self {
        Self { clients: [first, second], routes: Mutex::default() }
    }

    /// Returns the index of the client that owns `id`, or `None` for a new id.
    pub(super) fn owner(&self, id: LeaseId) -> Option<usize> {
        self.routes.lock().owners.get(&id).copied()
    }

    /// Assigns `id` to the client that does not own `other`.
    pub(super) fn separate(&self, id: LeaseId, other: LeaseId) {
        let owners = &mut self.routes.lock().owners;
        let other_owner = *owners.entry(other).or_insert(0);
        owners.insert(id, 1 - other_owner);
    }

    /// Sends all further calls to the first client.
    pub(super) fn use_first_only(&self) {
        *self.routes.lock() = Routes { first_only: true, ..Routes::default() };
    }

    fn route(&self, id: Option<LeaseId>) -> Route<'_> {
        let mut routes = self.routes.lock();
        if let Some(id) = id.filter(|_| !routes.first_only) {
            let next = routes.owners.len() % 2;
            routes.last_used = *routes.owners.entry(id).or_insert(next);
        }

        let client = &*self.clients[routes.last_used];

        // In this order, a pause between the readings errs on the safe side: it makes deadlines
        // later and grants older.
        let first_now = i128::from(self.clients[0].runtime().now().as_nanos());
        let client_now = i128::from(client.runtime().now().as_nanos());
        Route { client, offset_ns: if routes.last_used == 0 { 0 } else { client_now - first_now } }
    }

    async fn call(&self, mut call: Request) -> Result<Response> {
        let route = self.route(match &call {
            Request::TryAcquire(request) | Request::Acquire { request, .. } => Some(request.id()),
            Request::Resume(request) => Some(request.to().id()),
            Request::Extend(lease) | Request::Detach(lease) => Some(lease.id),
            Request::ExtendMany { leases, .. } => {
                leases.iter().map(|lease| lease.id).find(|id| self.owner(*id).is_some())
            }
            Request::Raise { id, .. }
            | Request::Downgrade { id, .. }
            | Request::KeepPermits { id, .. }
            | Request::Release { id, .. } => Some(*id),
            Request::Inspect(_)
            | Request::Summary(_)
            | Request::Revoke(_)
            | Request::RevokeLease { .. }
            | Request::List(_) => None,
        });

        if let Request::Acquire { deadline, .. } | Request::ExtendMany { deadline, .. } = &mut call
        {
            route.to_client_clock(deadline);
        }

        let mut response = call.send_to(route.client).await?;
        if let Some(grant) = response.grant_mut() {
            route.to_first_clock(&mut grant.since);
        }
        Ok(response)
    }
}

backend_by_call! {
    impl LockBackend for TwoClients {
        fn capabilities(&self) -> Capabilities {
            self.clients[0].capabilities()
        }

        fn runtime(&self) -> &Runtime {
            self.clients[0].runtime()
        }

        fn batch(&self) -> Option<&dyn BatchBackend> {
            self.clients[0].batch().map(|_| self as &dyn BatchBackend)
        }

        fn admin(&self) -> Option<&dyn AdminBackend> {
            self.clients[0].admin().map(|_| self as &dyn AdminBackend)
        }

        fn downgrader(&self) -> Option<&dyn DowngradeBackend> {
            self.clients[0].downgrader().map(|_| self as &dyn DowngradeBackend)
        }

        async fn sign_off(&self) -> Result<()> {
            for client in &self.clients {
                client.sign_off().await?;
            }
            Ok(())
        }

        fn voter(&self) -> Option<&dyn VotingBackend> {
            self.clients[0].voter().map(|_| self as &dyn VotingBackend)
        }

        fn inner_backend(&self) -> Option<&dyn LockBackend> {
            None
        }

        fn handover(&self) -> Option<&dyn HandoverBackend> {
            self.clients[0].handover().map(|_| self as &dyn HandoverBackend)
        }
    }
    fn watch_revocations(&self, listener: Weak<dyn RevocationListener>) {
        for admin in self.clients.iter().filter_map(|client| client.admin()) {
            admin.watch_revocations(Weak::clone(&listener));
        }
    }
}
