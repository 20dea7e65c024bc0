//! Records the service's requests and responses.

use crate::{harness::sim::Node, history::linear::Moment};

use leasehold::__internal::Mutex;

/// A request to the service, with its response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Called<Op, Out> {
    /// The client's number, starting at 1.
    pub client: u32,
    /// The requested operation.
    pub op: Op,
    /// The response, or `None` if the outcome is unknown or the client crashed first.
    pub out: Option<Out>,
    /// When the request began, on the simulator's true clock.
    pub from: Moment,
    /// When the request ended, or `None` if it never did.
    pub to: Option<Moment>,
}

/// The operations that the clients still have to do, and those that they did.
#[derive(Debug)]
pub(super) struct Ledger<Op, Out>(Mutex<State<Op, Out>>);

#[derive(Debug)]
struct State<Op, Out> {
    left: Vec<std::vec::IntoIter<Op>>,
    calls: Vec<Called<Op, Out>>,
    events: usize,
}

impl<Op: Clone, Out> Ledger<Op, Out> {
    /// `programs` has the operations of each client.
    pub(super) fn new(programs: &[Vec<Op>]) -> Self {
        let left = programs.iter().map(|program| program.clone().into_iter()).collect();
        Self(Mutex::new(State { left, calls: Vec::new(), events: 0 }))
    }

    /// Whether something is left for the client to do.
    pub(super) fn has_more(&self, node: &Node) -> bool {
        let place = usize::try_from(node.number()).unwrap_or(0).wrapping_sub(1);
        self.0.lock().left.get(place).is_some_and(|left| !left.as_slice().is_empty())
    }

    /// Takes the client's next operation, and records that it begins. Returns its number and the
    /// operation.
    pub(super) fn begin(&self, node: &Node) -> Option<(usize, Op)> {
        let mut state = self.0.lock();
        let client = node.number();
        let place = usize::try_from(client).ok()?.checked_sub(1)?;
        let op = state.left.get_mut(place)?.next()?;

        let from = state.moment(node);
        state.calls.push(Called { client, op: op.clone(), out: None, from, to: None });
        Some((state.calls.len() - 1, op))
    }

    /// Records the answer to the operation of this number.
    pub(super) fn end(&self, number: usize, out: Option<Out>, node: &Node) {
        let mut state = self.0.lock();
        let to = state.moment(node);
        if let Some(call) = state.calls.get_mut(number) {
            call.out = out;
            call.to = Some(to);
        }
    }

    /// Takes the records of all operations, in the order in which they were begun.
    pub(super) fn take(&self) -> Vec<Called<Op, Out>> {
        std::mem::take(&mut self.0.lock().calls)
    }
}

impl<Op, Out> State<Op, Out> {
    fn moment(&mut self, node: &Node) -> Moment {
        self.events += 1;
        Moment { index: self.events - 1, at_ns: node.true_time().as_nanos() }
    }
}
