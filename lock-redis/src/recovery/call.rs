//! One call of `roll.lua`: this process says what it may hold, and learns who is awaited.

use std::{mem, sync::atomic::Ordering, time::Duration};

use leasehold::{Result, Timestamp};

use super::{
    cover::{Covered, Draft},
    log,
    memory::Memory,
    note,
    replicas::Replication,
    roll::{Call, LISTED_LONGER, RollCall},
    trust::{Setup, Trust},
};
use crate::{
    connection::{Connection, Epoch, LastAnswer, micros},
    error::{is_migrating, unavailable},
    reply::{self, Listed, Rolled},
    scripts::Op,
};

/// If the migration of a slot takes longer than this, it was interrupted.
const INTERRUPTED: Duration = Duration::from_secs(2);

impl RollCall {
    pub(super) async fn call(
        &self,
        connection: &Connection,
        epoch: &Epoch,
        memory: &mut Memory,
        call: Call,
    ) -> Result<()> {
        let (sent, keyspace) = (self.runtime.now(), self.keyspace());
        let [lasts, beside_an_old_primary] = self.listing(sent, call);
        let (note, covers) = self.next_note(memory, sent, call, beside_an_old_primary);
        let [setup, setup_with_replicas] = self.setups();
        let asks = call == Call::Heartbeat && memory.asks_for_others(sent, self.runtime.entropy());
        // The list had a name in another slot until now. What this process knows of it is sent
        // along.
        let moved = memory.has_another_list(&keyspace.life());
        let knows = match moved {
            true if epoch.is_settled() && epoch.is_open() => format!("kept {}", epoch.knows()),
            true => "new".to_owned(),
            false => epoch.knows(),
        };
        let listed = memory.take_listed();
        let mut args = vec![
            epoch.mark().to_owned(),
            knows,
            self.name.clone(),
            if call == Call::Heartbeat { listed } else { String::new() },
            micros(lasts).to_string(),
            micros(beside_an_old_primary).to_string(),
            micros(self.grace.unwrap_or_default()).to_string(),
            memory.latest(sent).to_string(),
            micros(self.older).to_string(),
            if asks { "all" } else { "" }.to_owned(),
            note,
            setup,
            setup_with_replicas,
            mem::take(&mut memory.restated_for),
        ];
        if moved || !epoch.is_settled() {
            args.extend(memory.others(sent));
        }
        let args: Vec<_> = args.iter().map(String::as_bytes).collect();
        let answer = connection.run(Op::RollCall, &keyspace.roll(epoch.mark()), &args).await;
        let migrating = matches!(&answer, Err(error) if is_migrating(error));
        if !migrating {
            memory.open_since = None;
        } else if sent.since(*memory.open_since.get_or_insert(sent)) >= INTERRUPTED {
            memory.open_since = None;
            self.list_is_stuck.notify_one();
        }
        let Rolled::Listed(rolled) = reply::rolled(&answer?)? else {
            // The connections are replaced, and the new ones find the next epoch.
            epoch.end();
            return Err(unavailable("the server restarted a moment ago"));
        };

        let now = self.runtime.now();
        let listed = sent + Duration::from_micros(rolled.until.saturating_sub(rolled.now));
        self.listed.store(listed.as_nanos(), Ordering::SeqCst);
        self.unlisted.store(rolled.until == 0 && rolled.alone, Ordering::SeqCst);
        if self.takes_notes {
            self.note_is_stored(connection, epoch, &rolled, covers, [sent, now]);
        }
        let last = LastAnswer::of(&rolled, sent, now);
        let grants = last.grants();
        memory.answered(epoch.mark(), rolled, sent, asks);
        memory.list = keyspace.life();
        epoch.note_answer(last);
        self.grants.send_replace(grants);
        log::report_answer(connection.address(), epoch, grants, now);
        Ok(())
    }

    /// For how long to list this process: on a server alone, and where an old primary may go on.
    fn listing(&self, sent: Timestamp, call: Call) -> [Duration; 2] {
        let longer = |ttl: Duration, by| if ttl.is_zero() { ttl } else { ttl + by };
        let leases = &self.process.leases;
        let least = if let Call::Grant(ttl) = call { ttl } else { Duration::ZERO };
        let lasts = || longer(leases.longest(self.number, sent).max(least), LISTED_LONGER);
        // A heartbeat may shorten the listing, so `listed` is lowered before. The second `lasts()`
        // covers every lease that was recorded until then. An operation that records a lease later
        // sees that the lease is not covered.
        if call == Call::Heartbeat {
            self.listed.fetch_min((sent + lasts()).as_nanos(), Ordering::SeqCst);
        }
        self.unlisted.store(false, Ordering::SeqCst);
        let lasts = lasts();
        [lasts, longer(leases.longest_ever(), self.margin).max(lasts)]
    }

    /// The text of the next note, and the leases that it covers. With replicas, this process is
    /// `listed` for so long.
    fn next_note(
        &self,
        memory: &mut Memory,
        now: Timestamp,
        call: Call,
        listed: Duration,
    ) -> (String, Vec<Covered>) {
        if !self.takes_notes {
            return Default::default();
        }
        let all = matches!(call, Call::Grant(_));
        let Draft { lines, mut rest, covers } =
            self.process.leases.draft(self.number, now, self.margin, all);
        // A holder that is not notified goes on with a lease that no note names. So the next
        // primary must wait for all that this process may hold.
        if self.has_replicas() && !self.process.notifies_holders() {
            rest = rest.max(listed);
        }
        memory.notes += 1;
        (note::write(memory.notes, rest, self.stores, &lines), covers)
    }

    /// The setup as `notes.lua` names it: while the server shows no replica, and if it does.
    fn setups(&self) -> [String; 2] {
        let [alone, with_replicas] = match self.majority.setup() {
            _ if !self.takes_notes => ["alone"; 2].map(str::to_owned),
            Setup::Sentinels => ["sentinels"; 2].map(str::to_owned),
            Setup::Cluster => ["cluster"; 2].map(str::to_owned),
            Setup::Address => ["alone".to_owned(), micros(self.margin).to_string()],
        };
        [if self.has_replicas() { with_replicas.clone() } else { alone }, with_replicas]
    }

    /// Records the answer to a call with a note. `times`: when it was sent and answered.
    fn note_is_stored(
        &self,
        connection: &Connection,
        epoch: &Epoch,
        rolled: &Listed,
        covers: Vec<Covered>,
        times: [Timestamp; 2],
    ) {
        let leases = &self.process.leases;
        leases.noted(self.number, &covers);
        let mut known = self.trust();
        known.take_if(|trust| trust.mark != epoch.mark());
        let trust = known.get_or_insert_with(|| {
            Trust::new(epoch.mark(), connection.address(), self.majority.setup(), times[0])
        });
        let seen = Replication::read(&rolled.replication);
        let confirmed = trust.called(&seen, covers, times, self.margin);
        drop(known);
        leases.confirmed(&confirmed.unwrap_or_default());
    }
}
