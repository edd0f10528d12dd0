//! Questions between nodes about what is not in the log, such as the results of their checks. A replica carries them,
//! and does not understand them.

use std::sync::{Arc, OnceLock};

use futures_util::future::join_all;
use rollcall_storage::NodeId;
use tokio::sync::Semaphore;

use crate::core::Core;
use crate::membership::info_timeout;
use crate::peer::PeerRoute;
use crate::replica::Replica;

/// Answers that are made at once. One goes on after the asking node has given up, and storage needs threads of the same
/// pool.
const ANSWERS_MAX: usize = 8;

type Answer = dyn Fn(&[u8]) -> Option<Vec<u8>> + Send + Sync;

/// How this node answers the others.
pub(crate) struct Questions {
    answer: OnceLock<Arc<Answer>>,
    turns: Arc<Semaphore>,
}

impl Default for Questions {
    fn default() -> Self {
        Self { answer: OnceLock::new(), turns: Arc::new(Semaphore::new(ANSWERS_MAX)) }
    }
}

impl Questions {
    /// None if the node does not know the question, or is starting.
    pub(crate) async fn answer(&self, question: Vec<u8>) -> Option<Vec<u8>> {
        let answer = self.answer.get()?.clone();
        let turn = self.turns.clone().acquire_owned().await.expect("the semaphore is never closed");
        let answering = move || {
            let _turn = turn;
            answer(&question)
        };
        match tokio::task::spawn_blocking(answering).await {
            Ok(answered) => answered,
            Err(panicked) => std::panic::resume_unwind(panicked.into_panic()),
        }
    }
}

impl Replica {
    /// Sets how this node answers the questions of others. It may block, for example to ask the file system. It returns
    /// None for a question that it does not know. It must not own this replica. Must be called once.
    pub fn answer_questions(&self, answer: impl Fn(&[u8]) -> Option<Vec<u8>> + Send + Sync + 'static) {
        assert!(self.core.questions.answer.set(Arc::new(answer)).is_ok(), "a node answers in one way");
    }

    /// Asks a member, which may be this one. None if it does not answer in time, or does not know the question.
    pub async fn ask(&self, node: NodeId, question: &[u8]) -> Option<Vec<u8>> {
        let core: &Core = &self.core;
        if node == core.node_id {
            return core.questions.answer(question.to_vec()).await;
        }
        let address = core.peer_address(node)?;
        let question = question.to_vec();
        let asked = core.network.call(node, &address, PeerRoute::Question, question, info_timeout(core));
        asked.await.inspect_err(|error| tracing::debug!(%error, node, "a node does not answer a question")).ok()?
    }

    /// Asks all members at once.
    pub async fn ask_all(&self, question: &[u8]) -> Vec<(NodeId, Option<Vec<u8>>)> {
        let membership = self.core.metrics().membership_config;
        let asked =
            membership.membership().nodes().map(|(id, _)| async move { (*id, self.ask(*id, question).await) });
        join_all(asked).await
    }
}
