//! One question to several nodes at once.

use std::{future::poll_fn, task::Poll, time::Duration};

use futures::future::BoxFuture;

use crate::{Result, Runtime, Timestamp, time::timeout_at};

/// A question to one node, with its number.
pub(super) type Question<T> = (usize, BoxFuture<'static, Result<T>>);

/// Questions that are under way.
pub(super) struct Asked<T>(Vec<Question<T>>);

impl<T: Send + 'static> Asked<T> {
    pub(super) fn new(questions: impl IntoIterator<Item = Question<T>>) -> Self {
        Self(questions.into_iter().collect())
    }

    /// Waits for the next answers, and returns all that have arrived, in the order of the nodes.
    /// Returns none at the deadline, or if every question was answered.
    ///
    /// The first call sends every question, whichever is answered first.
    pub(super) async fn answers(
        &mut self,
        runtime: &Runtime,
        deadline: Timestamp,
    ) -> Vec<(usize, Result<T>)> {
        timeout_at(runtime.clock(), deadline, self.next_answers()).await.unwrap_or_default()
    }

    /// As [`answers`](Self::answers), without a deadline.
    pub(super) async fn next_answers(&mut self) -> Vec<(usize, Result<T>)> {
        poll_fn(|context| {
            let mut answers = Vec::new();
            self.0.retain_mut(|(node, question)| match question.as_mut().poll(context) {
                Poll::Ready(answer) => {
                    answers.push((*node, answer));
                    false
                }
                Poll::Pending => true,
            });
            if answers.is_empty() && !self.0.is_empty() {
                return Poll::Pending;
            }
            Poll::Ready(answers)
        })
        .await
    }

    /// The nodes that have not answered yet.
    pub(super) fn pending(&self) -> impl Iterator<Item = usize> {
        self.0.iter().map(|(node, _)| *node)
    }

    /// The questions that have no answer yet.
    pub(super) fn rest(self) -> Vec<Question<T>> {
        self.0
    }

    /// Lets the other questions go on in the background, for `within` at the most. Without an
    /// executor they are dropped: those that were sent may still take effect.
    pub(super) fn in_background(mut self, runtime: &Runtime, within: Duration) {
        if self.0.is_empty() || !runtime.can_spawn() {
            return;
        }
        let (background, deadline) = (runtime.clone(), runtime.now() + within);
        runtime.spawn(Box::pin(async move {
            while !self.answers(&background, deadline).await.is_empty() {}
        }));
    }
}
