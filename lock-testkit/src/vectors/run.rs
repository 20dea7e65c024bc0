//! Runs a vector, and finds where an implementation differs from it.

use std::{collections::BTreeMap, fmt, time::Duration};

use leasehold::{KeyState, LeaseId, LeaseInfo, LockKey, backend::AcquireRequest};

use super::{
    Answer, Event, Machine, Operation, Outcome, Vector,
    step::{Expected, ExpectedEvent, ExpectedLease, ExpectedState, Mapping, Step},
    tokens::Tokens,
};

/// The first step at which an implementation differs from a vector.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{topic}: {vector}: step {step}: {what}")]
pub struct Mismatch {
    /// The vector's topic.
    pub topic: String,
    /// The vector.
    pub vector: String,
    /// The step, counted from 1.
    pub step: usize,
    /// What was expected and what came.
    pub what: String,
}

/// Runs the vector on a machine in its empty state. Returns `false` if the machine
/// [lacks](Machine::can) a capability that the vector needs.
///
/// # Errors
/// The first step at which the machine's answer differs.
pub async fn run(vector: &Vector, machine: &mut dyn Machine) -> Result<bool, Mismatch> {
    if vector.needs().any(|needed| !machine.can(needed)) {
        return Ok(false);
    }
    let mut runner =
        Runner { mapping: &vector.mapping, tokens: Tokens::default(), keys: BTreeMap::new() };
    for (index, step) in vector.steps.iter().enumerate() {
        let done = runner.step(step, machine).await;
        done.map_err(|what| Mismatch {
            topic: vector.topic().to_owned(),
            vector: vector.name().to_owned(),
            step: index + 1,
            what,
        })?;
    }
    Ok(true)
}

struct Runner<'a> {
    mapping: &'a Mapping,
    tokens: Tokens,
    keys: BTreeMap<LeaseId, Vec<LockKey>>,
}

impl Runner<'_> {
    async fn step(&mut self, step: &Step, machine: &mut dyn Machine) -> Result<(), String> {
        if let Operation::TryAcquire(request) | Operation::Acquire { request, .. } = &step.operation
        {
            self.keys.insert(request.id(), request.keys().to_vec());
        }

        let mut operation = step.operation.clone();
        if let Operation::RevokeLease { token, .. } = &mut operation {
            *token = self.tokens.resolve(*token);
        }

        let Answer { outcome, mut events } = machine.apply(step.at, &operation).await;
        while events.len() < step.then.len()
            && let Some(late) = machine.later().await
        {
            events.extend(late);
            // The waiter that was granted first may report it last. The tokens show the order.
            events.sort_by_key(|event| step.then.iter().position(|then| self.fits(then, event)));
        }
        // Waiters are checked first, because they may have been granted smaller tokens than the one
        // in this outcome.
        self.events(&step.then, &events)?;
        self.outcome(step, &outcome)?;
        for (key, expected) in &step.state {
            self.shows(step.at, key, expected, machine).await?;
        }
        Ok(())
    }

    async fn shows(
        &mut self,
        at: Duration,
        key: &LockKey,
        expected: &ExpectedState,
        machine: &mut dyn Machine,
    ) -> Result<(), String> {
        loop {
            let state = machine.inspect(at, key).await;
            let waiters: Vec<_> =
                state.waiters.iter().map(|waiter| waiter.holder.to_string()).collect();
            let waits = check_same(expected.waiters == waiters, &expected.waiters, &waiters);
            // A waiter that has left the queue may be shown for a moment longer.
            if waits.is_err()
                && let Some(late) = machine.later().await
            {
                self.events(&[], &late)?;
                continue;
            }
            return waits
                .and_then(|()| self.leases(at, expected, &state, machine))
                .map_err(|what| format!("{}: {what} in {state:?}", self.mapping.key_name(key)));
        }
    }

    fn outcome(&mut self, step: &Step, outcome: &Outcome) -> Result<(), String> {
        if let (Expected::Granted(label), Outcome::Granted(token)) = (&step.expect, outcome) {
            let (Operation::TryAcquire(request) | Operation::Acquire { request, .. }) =
                &step.operation
            else {
                return Err("only an acquire can be granted".to_owned());
            };
            return self.tokens.granted(AcquireRequest::keys(request), *label, *token);
        }
        let same = match (&step.expect, outcome) {
            (Expected::Held(reason), Outcome::Held(held)) => held.to_string() == *reason,
            (Expected::Refused(kind), Outcome::Refused(refused)) => refused.name() == kind,
            (Expected::Revoked(leases), Outcome::Revoked(revoked)) => leases == revoked,
            (Expected::Queued, Outcome::Queued)
            | (Expected::TimedOut, Outcome::TimedOut)
            | (Expected::Extended, Outcome::Extended)
            | (Expected::Downgraded, Outcome::Downgraded)
            | (Expected::Lost, Outcome::Lost)
            | (Expected::Released, Outcome::Released)
            | (Expected::NotHeld, Outcome::NotHeld)
            | (Expected::Nothing, Outcome::Nothing) => true,
            _ => false,
        };
        check_same(same, &step.expect, outcome)
    }

    fn events(&mut self, expected: &[ExpectedEvent], events: &[Event]) -> Result<(), String> {
        let named: Vec<_> = events.iter().map(|event| self.describe_event(event)).collect();
        check_same(expected.len() == events.len(), &expected, &named)?;
        for (then, event) in expected.iter().zip(events) {
            check_same(self.fits(then, event), &expected, &named)?;
            if let (ExpectedEvent::Granted { token: label, .. }, Event::Granted { id, token }) =
                (then, event)
            {
                let keys = self.keys.get(id).cloned().unwrap_or_default();
                self.tokens.granted(&keys, *label, *token)?;
            }
        }
        Ok(())
    }

    fn fits(&self, then: &ExpectedEvent, event: &Event) -> bool {
        match (then, event) {
            (ExpectedEvent::Granted { id: name, .. }, Event::Granted { id, .. })
            | (ExpectedEvent::TimedOut { id: name }, Event::TimedOut { id }) => {
                self.mapping.id(name) == *id
            }
            _ => false,
        }
    }

    fn describe_event(&self, event: &Event) -> String {
        match event {
            Event::Granted { id, token } => format!("{} granted {token}", self.mapping.name(*id)),
            Event::TimedOut { id } => format!("{} timed out", self.mapping.name(*id)),
        }
    }

    fn leases(
        &self,
        at: Duration,
        expected: &ExpectedState,
        state: &KeyState,
        machine: &dyn Machine,
    ) -> Result<(), String> {
        check_same(expected.leases.len() == state.leases.len(), &expected.leases, &state.leases)?;
        let mut pairs = expected.leases.iter().zip(&state.leases);
        pairs.try_for_each(|(expected, shown)| self.lease(at, expected, shown, machine))
    }

    fn lease(
        &self,
        at: Duration,
        expected: &ExpectedLease,
        shown: &LeaseInfo,
        machine: &dyn Machine,
    ) -> Result<(), String> {
        self.tokens.check(expected.token, shown.token)?;
        let mode = expected.mode.mode().map_err(|error| error.to_string())?;
        let wanted = (&expected.id, mode, expected.permits, expected.released);
        let holder = shown.holder.to_string();
        let got = (&holder, shown.mode, shown.permits, shown.released);
        check_same(wanted == got, &wanted, &got)?;
        let ends = self.mapping.time(expected.ends);
        if machine.ends(at, shown.remaining, ends) {
            return Ok(());
        }
        Err(format!("expected an end at {ends:?}, got {:?}", at + shown.remaining))
    }
}

fn check_same(same: bool, expected: &dyn fmt::Debug, got: &dyn fmt::Debug) -> Result<(), String> {
    if same {
        return Ok(());
    }
    Err(format!("expected {expected:?}, got {got:?}"))
}
