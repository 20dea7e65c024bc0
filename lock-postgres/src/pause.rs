//! The pause of new locks after a failover or a restore, and the words that explain it.
//!
//! All requests wait for `failover_wait`. After that, a request waits until its own TTL has passed
//! since the loss, up to a limit.

use std::time::Duration;

use leasehold::Ttl;

use crate::{
    Failover,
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
    /// For how much longer the longest TTL is refused. Zero if the server has not said so.
    for_longest_ttl: Duration,
    pub(crate) failover: Option<Failover>,
}

impl Pause {
    /// Reads the response to a health check.
    pub(crate) fn of_health(response: &Response) -> Option<Self> {
        match *response {
            Response::Quarantine(left) => Some(Self::without_cause(left)),
            Response::Failover { quarantine, cause, elapsed, max_ttl_wait } => {
                let elapsed = Duration::from_micros(elapsed);
                let max_ttl_wait = max_ttl_wait.map_or(Ttl::MAX.get(), Duration::from_micros);
                Some(Self {
                    for_all: Duration::from_micros(quarantine),
                    for_longest_ttl: max_ttl_wait.saturating_sub(elapsed),
                    failover: Some(Failover { cause, elapsed }),
                })
            }
            _ => None,
        }
    }

    /// Reads the pause from any reply. Schema version 4 reports only `for_all`.
    pub(crate) fn of_reply(reply: &Reply) -> Self {
        let health = reply.notice("pause ").and_then(|health| Self::of_health(&health));
        health.unwrap_or_else(|| Self::without_cause(reply.quarantine))
    }

    fn without_cause(micros: u64) -> Self {
        Self { for_all: Duration::from_micros(micros), ..Self::default() }
    }

    /// For how much longer any request is refused.
    pub(crate) fn left(&self) -> Duration {
        self.for_all.max(self.for_longest_ttl)
    }

    /// The longest TTL that is granted, if only longer ones are refused. Otherwise zero.
    pub(crate) fn granted_ttl(&self) -> Duration {
        let refuses_only_some = self.for_all.is_zero() && !self.for_longest_ttl.is_zero();
        self.failover.filter(|_| refuses_only_some).map_or(Duration::ZERO, |loss| loss.elapsed)
    }

    /// Why a request is refused. This assumes that one is.
    pub(crate) fn reason(&self) -> String {
        const OWN_TTL: &str = "a request waits until its own TTL has passed since the loss";
        let rounded_up = |left: Duration| {
            format_duration(Duration::from_secs(
                left.as_secs() + u64::from(left.subsec_nanos() > 0),
            ))
        };

        let loss = match self.failover {
            Some(Failover { cause, elapsed }) => {
                format!("{} ago, when {cause}", whole_seconds(elapsed))
            }
            None => "in a failover or a restore".to_owned(),
        };

        let mut effects = Vec::new();
        if !self.for_all.is_zero() {
            effects.push(format!("new locks wait {} more", rounded_up(self.for_all)));
        }
        if self.for_longest_ttl > self.for_all {
            let left = rounded_up(self.for_longest_ttl);
            effects.push(format!("{OWN_TTL}, but at most {left} more"));
        } else if effects.is_empty() {
            effects.push(OWN_TTL.to_owned());
        }
        format!("leases may have been lost {loss}, so {}", effects.join("; "))
    }

    pub(crate) fn remedy(&self, schema: &LockSchema) -> String {
        let shorter_ttl = match self.granted_ttl() {
            ttl if ttl.as_secs() == 0 => String::new(),
            ttl => format!(", or use a TTL of at most {} and renew it", whole_seconds(ttl)),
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

/// Formats a duration as a setting is written, such as `30s` or `4m30s`.
pub(crate) fn format_duration(duration: Duration) -> String {
    leasehold_duration::format(duration).replace(' ', "")
}

/// As [`format_duration`], rounded down.
pub(crate) fn whole_seconds(duration: Duration) -> String {
    format_duration(Duration::from_secs(duration.as_secs()))
}
