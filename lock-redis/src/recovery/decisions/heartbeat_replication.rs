//! Records what a heartbeat's response shows about the replicas: whether they still follow this
//! primary, and which of this process's manifests they have received.

use leasehold::Timestamp;

use super::context::Context;
use crate::{
    recovery::{
        leases::{Listing, WholeManifest},
        server::{Replication, Server, Setup, Trust},
    },
    reply::Registered,
    timing::UNLISTED_LIMIT,
};

/// `whole_manifest` is set if this heartbeat has published a manifest of all leases.
pub(super) fn record_replication(
    cx: &mut Context<'_>,
    reply: &Registered,
    whole_manifest: Option<Vec<Listing>>,
    sent: Timestamp,
) {
    let Server { epoch, settings, entry, trust, .. } = &mut *cx.server;
    let environment = cx.environment;

    // Each epoch id has a `Trust` of its own.
    let previous = trust.take_if(|trust| trust.epoch_id != epoch.id);
    let trust = trust
        .get_or_insert_with(|| Trust::new(epoch, environment.address, settings, sent, previous));

    // A new epoch waits for the unlisted leases of an absent process only up to this limit.
    let entry_until = entry.until.min(sent + UNLISTED_LIMIT);
    let just_published = whole_manifest.map(|listings| WholeManifest { listings, entry_until });

    let seen = Replication::read(&reply.replication);
    let now_replicated =
        trust.record_heartbeat(&seen, just_published, environment.replicas, sent, cx.now);
    if let Some(manifest) = now_replicated {
        cx.leases.record_replicated(settings.shard, &manifest);
    }

    // The Sentinels turn the old primary into a replica. So once all replicas follow this server,
    // the old primary serves nobody, and later heartbeats tell the server since when.
    if trust.is_confirmed_by_replicas && settings.setup == Setup::Sentinels {
        epoch.followed_from.get_or_insert(reply.now);
    }
}
