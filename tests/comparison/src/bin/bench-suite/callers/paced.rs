//! Begins requests at even intervals. None waits for another, so a request that hangs hides nothing that happens
//! meanwhile, and requests that fail at once are not more frequent than others.

use std::pin::pin;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use rollcall_tests::pace;

/// Begins a request with the next number at each interval, until `work` has ended. Then waits for the open ones.
/// Returns the result of `work`, and those of the requests in the order in which they ended.
pub(super) async fn during<T, R: Future>(
    work: impl Future<Output = T>,
    interval: Duration,
    mut request: impl FnMut(usize) -> R,
) -> (T, Vec<R::Output>) {
    let (mut work, mut ticks) = (pin!(work), pace(interval));
    let (mut open, mut ended) = (FuturesUnordered::new(), Vec::new());
    let result = loop {
        tokio::select! {
            result = &mut work => break result,
            _ = ticks.tick() => open.push(request(open.len() + ended.len())),
            Some(outcome) = open.next() => ended.push(outcome),
        }
    };
    ended.extend(open.collect::<Vec<_>>().await);
    (result, ended)
}

#[cfg(test)]
mod tests {
    use tokio::sync::Notify;

    use super::*;

    #[tokio::test]
    async fn request_that_hangs_delays_no_other_and_still_counts() {
        let (third_has_begun, work_has_ended) = (&Notify::new(), &Notify::new());
        let work = async {
            third_has_begun.notified().await;
            work_has_ended.notify_one();
        };
        let request = |number| async move {
            match number {
                0 => work_has_ended.notified().await,
                2 => third_has_begun.notify_one(),
                _ => {}
            }
            number
        };
        let ((), ended) = during(work, Duration::from_millis(1), request).await;
        assert_eq!(ended[..2], [1, 2]);
        assert!(ended.contains(&0), "{ended:?}");
    }
}
