//! The memory of responses. A response takes it from a budget before it is built, and keeps it until the last client
//! has read it (P11).
//!
//! Code that writes a text calls [`make_room`] or [`end_entry`], and needs to know nothing else. [`Node::build`] runs
//! that code, as do the functions for shared answers. While the budget has room, the text simply grows. Otherwise the
//! node drops the text, waits for the memory, and runs the code again. So a request that waits holds no text, and no two
//! texts wait for each other.
//!
//! Small responses need no budget. The others have one for each [`Size`], so that a lookup never waits behind much
//! larger ones. Tenants share each by the rule of [`rollcall_limiter`].

use std::cell::Cell;
use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;

use bytes::{Bytes, BytesMut};
use rollcall_limiter::{Limiter, Permit};
use rollcall_net::limits::ANSWER_SMALL_BYTES_MAX;
use rollcall_registry::TenantId;
use tokio::time::Instant;

use super::unread::Unread;
use crate::caller::{Caller, RequestTrace};
use crate::error::Error;
use crate::limits::{
    LARGE_RESPONSES_BYTES_MAX, MEDIUM_RESPONSE_BYTES_MAX, MEDIUM_RESPONSES_BYTES_MAX, SHORT_RESPONSE_BYTES_MAX,
    SHORT_RESPONSES_BYTES_MAX, SNAPSHOT_PARTS_BYTES_MAX,
};
use crate::node::Node;
use crate::read::readers::pause;

const SMALL_BYTES_MAX: usize = ANSWER_SMALL_BYTES_MAX as usize;

/// What a request that gets no memory says that the node has too many of.
pub const NO_MEMORY: &str = "large responses in progress";

tokio::task_local! {
    /// The memory of the response that is being built. If the code needs more, it raises this and ends its step.
    static ROOM: Cell<usize>;
}

/// Requests without a tenant count as one tenant.
type Payer = Option<TenantId>;

/// Selects the budget of a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Size {
    Short,
    Medium,
    Large,
}

impl Size {
    fn of(bytes: usize) -> Self {
        [Self::Short, Self::Medium].into_iter().find(|size| bytes <= size.ample_bytes()).unwrap_or(Self::Large)
    }

    /// The most that a response of this size takes as a precaution. More would make it wait with larger ones.
    fn ample_bytes(self) -> usize {
        match self {
            Self::Short => SHORT_RESPONSE_BYTES_MAX,
            Self::Medium => MEDIUM_RESPONSE_BYTES_MAX,
            Self::Large => LARGE_RESPONSES_BYTES_MAX,
        }
    }
}

/// A tenant's share of one budget.
pub(super) type Account = (Payer, Size);

/// A body that has its memory. [`ResponseMemory::for_client`] gives it to a client.
#[derive(Clone)]
pub(super) struct HeldBody {
    text: Bytes,
    /// None if the body takes nothing from these budgets.
    account: Option<Account>,
}

pub(super) struct ResponseMemory {
    short: Limiter<Payer>,
    medium: Limiter<Payer>,
    large: Limiter<Payer>,
    snapshot_parts: Limiter<Payer>,
    unread: Unread,
}

/// The memory that one response has taken. It is free again once this is dropped.
#[derive(Debug, Default)]
pub(crate) struct Reservation {
    bytes: usize,
    permit: Option<Permit<Payer>>,
}

/// A body with its part of a budget.
struct CountedBody {
    text: Bytes,
    _permit: Option<Permit<Payer>>,
}

impl AsRef<[u8]> for CountedBody {
    fn as_ref(&self) -> &[u8] {
        &self.text
    }
}

impl Default for ResponseMemory {
    fn default() -> Self {
        Self {
            unread: Unread::default(),
            short: Limiter::new(SHORT_RESPONSES_BYTES_MAX),
            medium: Limiter::new(MEDIUM_RESPONSES_BYTES_MAX),
            large: Limiter::new(LARGE_RESPONSES_BYTES_MAX),
            snapshot_parts: Limiter::new(SNAPSHOT_PARTS_BYTES_MAX),
        }
    }
}

/// Whether a response of this size takes its memory from the budget for large ones.
pub fn is_large(bytes: usize) -> bool {
    Size::of(bytes) == Size::Large
}

/// Takes memory for the response that is being built, so that it has `bytes` in all. Does nothing outside of
/// [`Node::build`] and of shared answers.
pub async fn claim_room(bytes: usize) {
    let is_missing = |room: &Cell<usize>| room.replace(room.get().max(bytes)) < bytes;
    // No waker is needed, because `ResponseMemory::build` either polls again at once, or drops this future.
    poll_fn(|_| match bytes > SMALL_BYTES_MAX && ROOM.try_with(is_missing) == Ok(true) {
        true => Poll::Pending,
        false => Poll::Ready(()),
    })
    .await;
}

/// Lets the text of a response take `bytes` more without growing. Takes the memory from the budget first.
pub async fn make_room(text: &mut Vec<u8>, bytes: usize) {
    let needed = text.len() + bytes;
    let grown = || (text.len() / 2 * 3).min(Size::of(needed).ample_bytes()).max(needed);
    let capacity = if needed <= text.capacity() { text.capacity() } else { grown() };
    claim_room(capacity).await;
    text.reserve_exact(capacity - text.len());
}

/// A loop that writes a list calls this after each entry. It makes room for the next ones, and lets others have a turn.
pub async fn end_entry(text: &mut Vec<u8>) {
    make_room(text, text.len() / 8).await;
    pause().await;
}

impl ResponseMemory {
    fn budget(&self, bytes: usize) -> &Limiter<Payer> {
        match Size::of(bytes) {
            Size::Short => &self.short,
            Size::Medium => &self.medium,
            Size::Large => &self.large,
        }
    }

    /// Extends a reservation to `bytes` in all. Returns false and changes nothing if it would have to wait.
    fn try_grow(&self, reservation: &mut Reservation, tenant: Option<&TenantId>, bytes: usize) -> bool {
        if bytes <= reservation.bytes.max(SMALL_BYTES_MAX) {
            return true;
        }
        let has_grown = match &mut reservation.permit {
            _ if bytes > LARGE_RESPONSES_BYTES_MAX => false,
            Some(permit) if Size::of(reservation.bytes) == Size::of(bytes) => permit.resize(bytes),
            permit => self.budget(bytes).try_acquire(&tenant.cloned(), bytes).map(|new| *permit = Some(new)).is_ok(),
        };
        if has_grown {
            reservation.bytes = bytes;
        }
        has_grown
    }

    async fn reserve(
        &self,
        tenant: Option<&TenantId>,
        bytes: usize,
        deadline: Instant,
    ) -> Result<Reservation, Error> {
        if bytes > LARGE_RESPONSES_BYTES_MAX {
            return Err(Error::Overloaded("bytes to send for this read: use a narrower filter"));
        }
        let account = (tenant.cloned(), Size::of(bytes));
        // Boxed, because the future of each request would be larger otherwise.
        let waiting = Box::pin(async {
            tokio::select! {
                biased;
                permit = self.budget(bytes).acquire(&account.0, bytes, deadline) => permit,
                never = self.unread.give_up_slow_ones(&account) => never,
            }
        });
        let permit = waiting.await;
        Ok(Reservation { bytes, permit: Some(permit.map_err(|_| Error::Overloaded(NO_MEMORY))?) })
    }

    /// Runs `make` until it has ended once with all the memory that it claimed.
    pub(super) async fn build<F: Future>(
        &self,
        by: &Caller,
        mut make: impl FnMut() -> F,
    ) -> Result<(F::Output, Reservation), Error> {
        let mut reservation = Reservation::default();
        loop {
            let missing = match self.attempt(by.tenant(), &mut reservation, make()).await {
                Ok(made) => return Ok((made, reservation)),
                Err(missing) => missing,
            };
            // A text that has outgrown its memory will probably grow further, and should not begin again for each step.
            let ample_bytes = Size::of(missing).ample_bytes().min(LARGE_RESPONSES_BYTES_MAX / 2);
            let bytes = missing.max((2 * reservation.bytes).min(ample_bytes));
            drop(reservation);
            reservation = self.reserve(Some(by.tenant()), bytes, by.deadline).await?;
        }
    }

    /// Returns the result of `making`, or the size of the claim for which the budget has no room now.
    async fn attempt<F: Future>(
        &self,
        tenant: &TenantId,
        reservation: &mut Reservation,
        making: F,
    ) -> Result<F::Output, usize> {
        let mut making = pin!(making);
        poll_fn(|context| {
            loop {
                let step = || (making.as_mut().poll(context), ROOM.with(Cell::get));
                match ROOM.sync_scope(Cell::new(reservation.bytes), step) {
                    (Poll::Pending, claimed) if claimed > reservation.bytes => {
                        if !self.try_grow(reservation, Some(tenant), claimed) {
                            return Poll::Ready(Err(claimed));
                        }
                    }
                    (polled, _) => return polled.map(Ok),
                }
            }
        })
        .await
    }

    /// Lets a body keep the memory that it needs, and frees the rest of its reservation. Fails with the same body if
    /// it needs more than that, and the budget has no room.
    pub(super) fn hold(
        &self,
        mut reservation: Reservation,
        tenant: Option<&TenantId>,
        text: Bytes,
    ) -> Result<HeldBody, Bytes> {
        // A body with other owners is counted already, or the node keeps it anyway, like the API document.
        let mut text: BytesMut = match text.try_into_mut() {
            Ok(text) => text,
            Err(text) => return Ok(HeldBody { text, account: None }),
        };
        let bytes = text.capacity().min(reservation.bytes).max(text.len());
        if !self.try_grow(&mut reservation, tenant, bytes) {
            return Err(text.freeze());
        }
        if let Some(permit) = &mut reservation.permit {
            permit.resize(bytes);
        }
        if text.capacity() > bytes {
            // A copy, because the allocator may not shrink a block.
            text = BytesMut::from(&text[..]);
        }
        let account = reservation.permit.is_some().then(|| (tenant.cloned(), Size::of(reservation.bytes)));
        let text = Bytes::from_owner(CountedBody { text: text.freeze(), _permit: reservation.permit });
        Ok(HeldBody { text, account })
    }

    /// The body for a request's response. Its client must read it at a usual speed while others wait for the memory.
    pub(super) fn for_client(&self, request: &RequestTrace, body: HeldBody) -> Bytes {
        match body.account.zip(request.connection()) {
            Some((account, connection)) => self.unread.list(account, connection.clone(), body.text),
            None => body.text,
        }
    }
}

impl Node {
    /// Builds a response whose code calls [`make_room`] or [`end_entry`]. If the node lacks the memory, it drops the
    /// future of `make`, waits until the caller's deadline at most, and calls `make` again.
    pub async fn build<F: Future>(&self, by: &Caller, make: impl FnMut() -> F) -> Result<F::Output, Error> {
        let (made, reservation) = self.answers().memory.build(by, make).await?;
        *by.context.request.reservation() = reservation;
        Ok(made)
    }

    /// Waits for the memory of a response whose size is known, until the caller's deadline at most.
    pub async fn reserve(&self, by: &Caller, bytes: usize) -> Result<(), Error> {
        self.reserve_for(&by.context.request, Some(by.tenant()), bytes, by.deadline).await
    }

    /// Like [`Self::reserve`], for a request that has no caller.
    pub async fn reserve_for(
        &self,
        request: &RequestTrace,
        tenant: Option<&TenantId>,
        bytes: usize,
        deadline: Instant,
    ) -> Result<(), Error> {
        if bytes > SMALL_BYTES_MAX {
            let reservation = self.answers().memory.reserve(tenant, bytes, deadline).await?;
            *request.reservation() = reservation;
        }
        Ok(())
    }

    /// Hands the memory of a request to the body of its response, which keeps it until it is dropped. The server does
    /// this for every long body. Fails with the same body if it needs more memory than the node has free.
    pub fn hold_response(
        &self,
        request: &RequestTrace,
        tenant: Option<&TenantId>,
        body: Bytes,
    ) -> Result<Bytes, Bytes> {
        let reservation = std::mem::take(&mut *request.reservation());
        let memory = &self.answers().memory;
        memory.hold(reservation, tenant, body).map(|body| memory.for_client(request, body))
    }

    /// The next part of a snapshot's text, of which the watcher has got `sent` bytes. That is all the rest if the budget
    /// has room, and otherwise as much as needs no budget. A watcher does not wait for memory, because then a few that
    /// read nothing would keep all others from starting.
    pub fn snapshot_part(&self, tenant: &TenantId, text: Vec<u8>, sent: usize) -> Bytes {
        let rest = &text[sent..];
        let acquire =
            || self.answers().memory.snapshot_parts.try_acquire(&Some(tenant.clone()), text.capacity()).ok();
        match (rest.len() > SMALL_BYTES_MAX).then(acquire).flatten() {
            Some(permit) => Bytes::from_owner(CountedBody { text: text.into(), _permit: Some(permit) }).slice(sent..),
            None => Bytes::copy_from_slice(&rest[..rest.len().min(SMALL_BYTES_MAX)]),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use futures_util::FutureExt;
    use rollcall_registry::Viewer;

    use super::*;

    const MIB: usize = 1 << 20;

    /// Writes `count` entries of 64 KiB, and returns the body. `written` counts the entries of all attempts.
    async fn respond(node: &Node, tenant: &str, count: usize, written: &AtomicUsize) -> Result<Bytes, Error> {
        let by = Caller::for_test(tenant, Viewer::All);
        let write = || async {
            let mut text = Vec::new();
            for _ in 0..count {
                make_room(&mut text, 64 << 10).await;
                text.extend_from_slice(&[b'x'; 64 << 10]);
                written.fetch_add(1, Ordering::Relaxed);
            }
            text
        };
        let text = node.build(&by, write).await?;
        Ok(node.hold_response(&by.context.request, Some(by.tenant()), text.into()).expect("it has its memory"))
    }

    #[tokio::test(start_paused = true)]
    async fn p10_p11_response_waits_for_memory_behind_large_ones_of_its_tenant_only() {
        let (node, written) = (Node::default(), AtomicUsize::new(0));
        let unread = Caller::for_test("a", Viewer::All);
        node.reserve(&unread, LARGE_RESPONSES_BYTES_MAX / 2).await.unwrap();
        assert!(matches!(respond(&node, "a", 256, &written).await, Err(Error::Overloaded(_))));
        assert!(written.load(Ordering::Relaxed) * (64 << 10) <= MEDIUM_RESPONSE_BYTES_MAX, "it was not built");

        let mut waiting = pin!(respond(&node, "a", 256, &written));
        assert!(waiting.as_mut().now_or_never().is_none());
        for (tenant, count) in [("a", 1), ("a", 16), ("b", 256)] {
            let body = respond(&node, tenant, count, &written).now_or_never().expect("it does not wait");
            assert_eq!(body.unwrap().len(), count * (64 << 10));
        }
        drop(unread);
        assert_eq!(waiting.await.unwrap().len(), 16 * MIB);
    }

    #[tokio::test(start_paused = true)]
    async fn p11_response_waits_only_for_the_budget_of_its_own_size() {
        let (node, written) = (Node::default(), AtomicUsize::new(0));
        let take = |bytes, count| {
            let budget = node.answers().memory.budget(bytes);
            budget.try_acquire(&Some(TenantId::parse("a").unwrap()), count * bytes).unwrap()
        };
        let _large = take(LARGE_RESPONSES_BYTES_MAX / 2, 1);
        // The text outgrows the rest of the tenant's share when it has more than half of a medium response.
        let medium = take(MIB + MIB / 2, 7);
        let mut waiting = pin!(respond(&node, "a", 31, &written));
        assert!(waiting.as_mut().now_or_never().is_none());
        assert!(respond(&node, "a", 9, &written).now_or_never().is_some_and(|body| body.is_ok()));
        drop(medium);
        assert!(waiting.await.is_ok());
    }

    #[tokio::test]
    async fn p11_body_keeps_only_what_it_needs_until_its_last_reader_has_left() {
        let (node, by) = (Node::default(), Caller::for_test("a", Viewer::All));
        let hold = |bytes| node.hold_response(&by.context.request, Some(by.tenant()), vec![0; bytes].into());
        node.reserve(&by, LARGE_RESPONSES_BYTES_MAX / 2).await.unwrap();
        let first = hold(LARGE_RESPONSES_BYTES_MAX / 4).unwrap().slice(1..);
        let _second = hold(LARGE_RESPONSES_BYTES_MAX / 4).unwrap();
        assert!(hold(3 * MIB).is_err());
        drop(first);
        assert!(hold(3 * MIB).is_ok());
    }

    #[test]
    fn p11_snapshot_comes_in_short_parts_while_others_hold_the_budget() {
        let (node, tenant) = (Node::default(), TenantId::parse("a").unwrap());
        let _unread = node.snapshot_part(&tenant, vec![0; SNAPSHOT_PARTS_BYTES_MAX / 2], 0);
        let text: Vec<u8> = (0..200_000_u32).flat_map(u32::to_be_bytes).collect();
        let mut received = Vec::new();
        while received.len() < text.len() {
            let part = node.snapshot_part(&tenant, text.clone(), received.len());
            assert!(part.len() <= SMALL_BYTES_MAX);
            received.extend(part);
        }
        assert!(received == text);
        assert!(node.snapshot_part(&TenantId::parse("b").unwrap(), text.clone(), 7) == text[7..]);
    }
}
