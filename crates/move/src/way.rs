//! What the worker asks of each way in which the changes of a source arrive.

use trine_protocol::Position;

use crate::compare::Comparison;
use crate::error::MoveResult;
use crate::state::Move;

pub(crate) trait Way {
    /// Makes the copy, or takes further changes.
    async fn follow(&mut self, work: &Move) -> MoveResult;

    /// Makes sure that the source's writes have ended, and takes the last ones.
    async fn promote(&mut self, work: &Move, comparison: &mut Comparison) -> MoveResult<Position>;

    /// Removes what the move has made. After a promotion, it also starts what has waited for it.
    async fn clean_up(&self, work: &Move) -> MoveResult;

    /// What shows that the source has taken writes since the promotion.
    async fn late_writes(&self, work: &Move) -> MoveResult<Option<String>>;
}
