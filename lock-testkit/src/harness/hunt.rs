//! Looks for a plan that breaks the subject.

use super::{Case, Failure, Harness, Subject, seed::Seed, tally::Tally};

/// The result of [`Harness::hunt`].
#[derive(Clone, Debug)]
#[must_use]
pub struct SearchResult<Op, Out> {
    /// How many seeds were run, including the one that failed. Each seed has seven plans: three of
    /// faults early in a run, one without faults, and three that are drawn from what that one did.
    /// Some seeds repeat two of them. On Redis it has eight, and with shutdowns one more.
    pub plans: u64,
    /// In how many runs a check gave up without a verdict.
    pub undecided: u64,
    /// What the hunt never tried, one sentence each, with what to change. The subject has passed if
    /// there is no failure and no gap.
    pub gaps: Vec<String>,
    /// The first case that failed, after shrinking.
    pub failure: Option<Box<Failure<Op, Out>>>,
}

impl<S: Subject> Harness<S> {
    /// The operations of a seed and its plan of aimed faults. One version of this crate makes the
    /// same ones on every machine.
    #[must_use]
    pub fn case(&self, seed: u64) -> Case<S::Op> {
        Seed::new(self, seed, self.sim.warm_up()).first_case()
    }

    /// Runs the plans of this many seeds, from `first` on, until one breaks the subject. Then
    /// shrinks that case: first to fewer and simpler faults and operations, then to fewer choices
    /// other than 0, until no fault and no operation can be left out.
    pub fn hunt(&self, first: u64, plans: u64) -> SearchResult<S::Op, S::Out> {
        let mut tally = Tally::default();
        let mut failure = None;
        let beginning = self.sim.warm_up();

        for number in 0..plans {
            let seed = first.wrapping_add(number);
            let runs = tally.runs;
            failure = Seed::new(self, seed, beginning).run(&mut tally).err();

            if tally.runs == runs {
                tally.refused += 1;
            } else {
                tally.plans += 1;
            }
            if failure.is_some() {
                break;
            }
        }

        let gaps = tally.gaps_of(self);
        SearchResult { plans: tally.plans, undecided: tally.undecided, gaps, failure }
    }

    /// For tests: passes if no plan of the first `plans` seeds breaks the subject, and if the plans
    /// tried what matters.
    ///
    /// Some hundred seeds are enough for that. If your service is used in a way in which no lease
    /// can end under its holder, call [`hunt`](Self::hunt) instead, and look at the
    /// [gaps](SearchResult::gaps) that matter to you.
    ///
    /// # Panics
    /// With the report if a plan breaks the subject; its last line is the path of the report as a
    /// web page, in the folder for temporary files. Otherwise with what was never tried: if no
    /// lease was granted, no lease ran out while a client had it, no request had an answer,
    /// the simulation refused a call, no client reached one of [`Subject::POINTS`], or a check gave
    /// up without a verdict. If the harness is [strict](Self::strict), also if a job never reached
    /// its second period.
    pub fn check(&self, plans: u64) {
        let SearchResult { plans, gaps, failure, .. } = self.hunt(0, plans);
        if let Some(failure) = failure {
            match failure.write_page() {
                Ok(path) => panic!("{failure}\npage: {}", path.display()),
                Err(error) => panic!("{failure}\npage: not written, {error}"),
            }
        }

        assert!(
            gaps.is_empty(),
            "{plans} plans passed, but prove little:\n- {}",
            gaps.join("\n- ")
        );
    }
}
