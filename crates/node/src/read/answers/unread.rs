//! The responses that hold memory of a budget until their clients have read them.
//!
//! A client may read slowly as long as nobody needs that memory. But while a request waits for it, the node closes the
//! connections of its tenant's slow readers, the oldest response first.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use rollcall_net::connections::ClientConnection;
use rollcall_net::limits::READ_PAUSE_MAX;
use tokio::time::{Instant, sleep_until};

use super::memory::Account;

/// How often a waiting request gives up one response. The connection frees its memory well within this time.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The numbers sort the readers of an account by age.
type Key = (Account, u64);

#[derive(Default)]
pub(super) struct Unread {
    readers: Arc<Mutex<BTreeMap<Key, Reader>>>,
    next_number: AtomicU64,
}

struct Reader {
    since: Instant,
    /// The address of the text, which is the same for all readers of a shared page.
    text_address: usize,
    connection: ClientConnection,
}

/// A body that is listed until its connection drops it.
struct ListedBody {
    text: Bytes,
    key: Key,
    readers: Arc<Mutex<BTreeMap<Key, Reader>>>,
}

impl AsRef<[u8]> for ListedBody {
    fn as_ref(&self) -> &[u8] {
        &self.text
    }
}

impl Drop for ListedBody {
    fn drop(&mut self) {
        self.readers.lock().remove(&self.key);
    }
}

impl Unread {
    /// Returns the same text as a body for this connection.
    pub(super) fn list(&self, account: Account, connection: ClientConnection, text: Bytes) -> Bytes {
        let key = (account, self.next_number.fetch_add(1, Ordering::Relaxed));
        let reader = Reader { since: Instant::now(), text_address: text.as_ptr().addr(), connection };
        self.readers.lock().insert(key.clone(), reader);
        Bytes::from_owner(ListedBody { text, key, readers: self.readers.clone() })
    }

    /// Gives up the responses of an account's slow readers one by one, until this future is dropped.
    pub(super) async fn give_up_slow_ones<T>(&self, account: &Account) -> T {
        loop {
            let due = Instant::now() + CHECK_INTERVAL;
            sleep_until(due).await;
            // If the node itself stood still, its clients had nothing to read.
            if due.elapsed() < READ_PAUSE_MAX / 2 {
                self.give_up_oldest(account);
            }
        }
    }

    fn give_up_oldest(&self, account: &Account) {
        let readers = self.readers.lock();
        let of_account = readers.range((account.clone(), 0)..=(account.clone(), u64::MAX)).map(|(_, reader)| reader);
        let old = of_account.take_while(|reader| reader.since.elapsed() > READ_PAUSE_MAX);
        let mut oldest_text = None;
        for reader in old.filter(|reader| reader.connection.is_slow()) {
            if *oldest_text.get_or_insert(reader.text_address) == reader.text_address {
                reader.connection.cut_off();
            }
        }
    }
}
