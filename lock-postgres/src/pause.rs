//! The pause of new locks after a failover or a restore, and the messages that explain it.
//! Those call the pause a *quarantine*.
//!
//! The server may have lost leases whose holders are still working, so it waits in two stages:
//!
//! 1. For the setting `failover_wait`, it refuses all requests. A reply's field `quarantine` says
//!    for how much longer.
//! 2. It then refuses a request until that request's TTL has passed since the failover, because a
//!    lost lease on the key probably had the same TTL. This lasts at most [`MAX_TTL_WAIT`].

use std::time::Duration;

use leasehold::Ttl;

use crate::{
    Failover,
    duration_text::{seconds_rounded_up, whole_seconds},
    protocol::{Reply, Response},
    schema::LockSchema,
};

/// The most that a request waits because of its TTL. Must match `leasehold.max_ttl_wait()`.
pub(crate) const MAX_TTL_WAIT: Duration = Duration::from_mins(5);

/// What is left of a pause, which may be nothing.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Pause {
    /// For how much longer all requests are refused.
    pub(crate) for_all: Duration,
    /// For how much longer the longest TTL is refused. `None` if the server has not said so.
    for_longest_ttl: Option<Duration>,
    pub(crate) failover: Option<Failover>,
}

impl Pause {
    /// Reads the response to a health check. `None` for any other response.
    pub(crate) fn of_health(response: &Response) -> Option<Self> {
        match *response {
            Response::HealthWithoutFailover(left) => Some(Self::without_cause(left)),
            Response::HealthAfterFailover { quarantine, cause, elapsed, max_ttl_wait } => {
                let elapsed = Duration::from_micros(elapsed);
                // Schema version 4 waits for the whole of any TTL.
                let max_ttl_wait = max_ttl_wait.map_or(Ttl::MAX.get(), Duration::from_micros);
                Some(Self {
                    for_all: Duration::from_micros(quarantine),
                    for_longest_ttl: Some(max_ttl_wait.saturating_sub(elapsed)),
                    failover: Some(Failover { cause, elapsed }),
                })
            }
            _ => None,
        }
    }

    /// Reads the pause from any reply. During a pause, the server adds the response to a health
    /// check as a notice. Schema version 4 does not, so only the first stage is known there.
    pub(crate) fn of_reply(reply: &Reply) -> Self {
        let noticed = reply.notice("pause ").and_then(|health| Self::of_health(&health));
        noticed.unwrap_or_else(|| Self::without_cause(reply.quarantine))
    }

    fn without_cause(quarantine_micros: u64) -> Self {
        Self { for_all: Duration::from_micros(quarantine_micros), ..Self::default() }
    }

    /// The time until both stages are over.
    pub(crate) fn left(&self) -> Duration {
        self.for_all.max(self.for_longest_ttl.unwrap_or_default())
    }

    /// The longest TTL that is granted in the second stage. `None` at any other time.
    pub(crate) fn granted_ttl(&self) -> Option<Duration> {
        let is_second_stage = self.for_all.is_zero() && !self.left().is_zero();
        let failover = self.failover?;
        is_second_stage.then_some(failover.elapsed)
    }

    /// Explains the refusal of a request.
    pub(crate) fn reason(&self) -> String {
        const OWN_TTL: &str = "a request waits until its own TTL has passed since the loss";

        let loss = match self.failover {
            Some(Failover { cause, elapsed }) => {
                format!("{} ago, when {cause}", whole_seconds(elapsed))
            }
            None => "in a failover or a restore".to_owned(),
        };

        let mut effects = Vec::new();
        if !self.for_all.is_zero() {
            effects.push(format!("new locks wait {} more", seconds_rounded_up(self.for_all)));
        }
        if self.left() > self.for_all {
            let left = seconds_rounded_up(self.left());
            effects.push(format!("{OWN_TTL}, but at most {left} more"));
        } else if effects.is_empty() {
            // A request was refused for its TTL, but schema version 4 does not say for how long.
            effects.push(OWN_TTL.to_owned());
        }
        format!("leases may have been lost {loss}, so {}", effects.join("; "))
    }

    /// What a user or an operator can do about the pause.
    pub(crate) fn remedy(&self, schema: &LockSchema) -> String {
        let shorter_ttl = match self.granted_ttl() {
            Some(ttl) if ttl.as_secs() > 0 => {
                format!(", or use a TTL of at most {} and renew it", whole_seconds(ttl))
            }
            _ => String::new(),
        };
        format!(
            "wait{shorter_ttl}. Only if no lease was lost, or your longest TTL has passed since \
             the pause began, end it with UPDATE {} SET closed_until = 0",
            schema.qualified("meta")
        )
    }

    /// The reason and the remedy, for an error, the log and a health check.
    pub(crate) fn explain(&self, schema: &LockSchema) -> String {
        format!("the server is in quarantine: {} -> {}", self.reason(), self.remedy(schema))
    }
}
