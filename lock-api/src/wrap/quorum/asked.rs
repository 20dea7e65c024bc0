//! Sends a request to several nodes concurrently, and collects their responses.

use std::{future::poll_fn, pin::pin, task::Poll, time::Duration};

use futures::future::BoxFuture;

use super::MAX_NODE_TIMEOUT;
use crate::{Result, Runtime, Timestamp, time::timeout_at};

/// A question to one node, with its number.
pub(super) type Question<T> = (usize, BoxFuture<'static, Result<T>>);

/// Questions that are under way.
pub(super) struct Asked<T> {
    questions: Vec<Question<T>>,
    /// Until when the nodes may answer at least, because the caller has polled late.
    end_of_extra_time: Option<Timestamp>,
}

impl<T: Send + 'static> Asked<T> {
    pub(super) fn new(questions: impl IntoIterator<Item = Question<T>>) -> Self {
        Self { questions: questions.into_iter().collect(), end_of_extra_time: None }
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

    /// As [`answers`](Self::answers), but a caller that polls late gives the nodes extra time.
    pub(super) async fn answers_with_extra_time(
        &mut self,
        runtime: &Runtime,
        deadline: Timestamp,
    ) -> Vec<(usize, Result<T>)> {
        let deadline = self.end_of_extra_time.map_or(deadline, |end| end.max(deadline));
        let timeout = deadline.since(runtime.now());

        let (answers, end) = {
            let mut waiting =
                pin!(runtime.answer_within(timeout, MAX_NODE_TIMEOUT, self.next_answers()));
            (waiting.as_mut().await, waiting.end_of_extra_time())
        };
        self.end_of_extra_time = self.end_of_extra_time.max(end);
        answers.unwrap_or_default()
    }

    /// As [`answers`](Self::answers), without a deadline.
    pub(super) async fn next_answers(&mut self) -> Vec<(usize, Result<T>)> {
        poll_fn(|context| {
            let mut answers = Vec::new();
            self.questions.retain_mut(|(node, question)| match question.as_mut().poll(context) {
                Poll::Ready(answer) => {
                    answers.push((*node, answer));
                    false
                }
                Poll::Pending => true,
            });
            if answers.is_empty() && !self.questions.is_empty() {
                return Poll::Pending;
            }
            Poll::Ready(answers)
        })
        .await
    }

    /// The nodes that have not answered yet.
    pub(super) fn pending(&self) -> impl Iterator<Item = usize> {
        self.questions.iter().map(|(node, _)| *node)
    }

    /// The questions that have no answer yet.
    pub(super) fn rest(self) -> Vec<Question<T>> {
        self.questions
    }

    /// Lets the other questions go on in the background, for `within` at the most. Without an
    /// executor they are dropped: those that were sent may still take effect.
    pub(super) fn in_background(mut self, runtime: &Runtime, within: Duration) {
        if self.questions.is_empty() || !runtime.can_spawn() {
            return;
        }

        let background = runtime.clone();
        let deadline = runtime.now() + within;
        runtime.spawn(Box::pin(async move {
            while !self.answers(&background, deadline).await.is_empty() {}
        }));
    }
}
