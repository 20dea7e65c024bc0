//! A service that never came into danger does not pass.

use std::time::Duration;

use leasehold::Locker;
use leasehold_testkit::{
    harness::{End, Harness, SimStore, Subject},
    sim::{Node, Sim},
};
use proptest::strategy::{Just, Strategy};

const PRODUCTION_TTL: Duration = Duration::from_secs(30);

/// Touches its data under a lock, and can't go wrong.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Careful {
    /// As the simulation has it.
    Fitting,
    /// Asks for the ttl that it has in production.
    AsksForMore,
    /// The same with a locker that refuses that ttl.
    IsRefused,
    /// Its operations can't be made.
    AsksNothing,
}

impl Subject for Careful {
    type Store = ();
    type Service = (Self, Locker, SimStore<()>);
    type Op = ();
    type Out = ();
    const POINTS: &'static [&'static str] = &["save"];

    fn store(&self) {}
    fn service(&self, node: &Node, store: SimStore<()>) -> Self::Service {
        let config = node.config().max_ttl(PRODUCTION_TTL / 2).build();
        let own = *self == Self::IsRefused;
        (*self, if own { node.locker_with(config.unwrap()) } else { node.locker() }, store)
    }
    fn operations(&self) -> impl Strategy<Value = ()> {
        let nothing = *self == Self::AsksNothing;
        Just(()).prop_filter("there is nothing to ask", move |()| !nothing)
    }
    async fn call((kind, locker, store): &Self::Service, (): ()) -> Option<()> {
        let mut request = locker.lock("job");
        if matches!(kind, Self::AsksForMore | Self::IsRefused) {
            request = request.ttl(PRODUCTION_TTL);
        }
        let _guard = request.acquire().await.ok()?;
        store.access("save", |()| ()).await;
        Some(())
    }
    fn holds(&self, _: &End<'_, Self>) -> Result<(), String> {
        Ok(())
    }
}

#[test]
fn a_service_that_was_in_danger_passes() {
    Harness::new(Careful::Fitting).check(200);
    let sim = Sim::new(0).ttl(PRODUCTION_TTL);
    Harness::new(Careful::AsksForMore).simulation(sim).check(200);
}

#[test]
#[should_panic(expected = "no lease was ever granted")]
fn a_service_whose_leases_are_refused_does_not_pass() {
    Harness::new(Careful::IsRefused).check(200);
}

#[test]
#[should_panic(expected = "no lease ever ran out under its holder")]
fn a_service_whose_leases_outlast_every_pause_does_not_pass() {
    Harness::new(Careful::AsksForMore).check(200);
}

#[test]
fn seeds_without_a_plan_do_not_count() {
    let hunted = Harness::new(Careful::AsksNothing).hunt(0, 10);
    assert_eq!(hunted.plans, 0);
    let gap = "10 seeds had no plan: a filter of the strategy rejected every request".to_owned();
    assert!(hunted.gaps.contains(&gap), "{:?}", hunted.gaps);
}

/// Its store has other names than the points that are listed.
struct Misnamed;

impl Subject for Misnamed {
    type Store = ();
    type Service = <Careful as Subject>::Service;
    type Op = ();
    type Out = ();

    fn store(&self) {}
    fn service(&self, node: &Node, store: SimStore<()>) -> Self::Service {
        Careful::Fitting.service(node, store)
    }
    fn operations(&self) -> impl Strategy<Value = ()> {
        Just(())
    }
    async fn call(service: &Self::Service, (): ()) -> Option<()> {
        Careful::call(service, ()).await
    }
    fn holds(&self, _: &End<'_, Self>) -> Result<(), String> {
        Ok(())
    }
}

#[test]
#[should_panic(expected = "no client ever came to the point `read`, only to `save`")]
fn a_service_whose_points_have_other_names_does_not_pass() {
    Harness::new(Misnamed).check(200);
}
