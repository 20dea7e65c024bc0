//! Metrics and events for a held lease, from its grant to its release or loss.

use std::fmt;

use super::{
    emit::{self, GaugeGuard, series},
    metric,
};
use crate::{FencingToken, LockKey, Loss, Timestamp, Ttl, mutex::Mutex};

/// Counts a lease as active from its grant until its end. If the lease's record, of which this is a
/// part, is dropped sooner, the counting ends then. So the gauge can't stay too high.
#[derive(Default)]
pub(crate) struct Holding(Mutex<Option<Held>>);

struct Held {
    since: Timestamp,
    token: FencingToken,
    _active: GaugeGuard,
    _family_active: Option<GaugeGuard>,
}

impl Holding {
    pub(crate) fn begin(
        &self,
        since: Timestamp,
        token: FencingToken,
        family: Option<&'static str>,
    ) {
        let active = GaugeGuard::of(series!(ACTIVE));
        let family_active =
            family.map(|family| GaugeGuard::labeled(&metric::FAMILY_LEASES, &[family]));
        *self.0.lock() =
            Some(Held { since, token, _active: active, _family_active: family_active });
    }

    /// Reports that the lease ended: by `loss`, or by its release. Does nothing if the lease was
    /// never granted.
    pub(crate) fn end(
        &self,
        key: &LockKey,
        loss: Option<Loss>,
        fixed_ttl: Option<Ttl>,
        now: Timestamp,
    ) {
        let Some(Held { since, token, .. }) = self.0.lock().take() else {
            return;
        };
        let token = token.get();
        let held = now.since(since);

        match loss {
            None => {
                super::debug!(%key, token, ?held, "released");
                emit::seconds(series!(HOLD, "end" => "released"), held);
            }
            Some(loss) => {
                let reason = loss.explain(fixed_ttl);
                super::warn!(%key, token, ?held, cause = loss.name(), "lease lost: {reason}");
                emit::seconds(series!(HOLD, "end" => "lost"), held);
                lost(loss);
            }
        }
    }
}

pub(super) fn lost(loss: Loss) {
    let series = match loss {
        Loss::Expired => series!(LOST, "cause" => "expired"),
        Loss::Refused => series!(LOST, "cause" => "refused"),
        Loss::Revoked => series!(LOST, "cause" => "revoked"),
        Loss::Shutdown => series!(LOST, "cause" => "shutdown"),
        Loss::Unconfirmed => series!(LOST, "cause" => "unconfirmed"),
    };
    emit::count(series);
}

impl fmt::Debug for Holding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Holding")
    }
}
