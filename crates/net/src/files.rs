//! Divides the files that the process may open. Every connection is one, and a node ends if its store cannot open the
//! next (P11). So whatever opens files at the wish of others has a share here, and clients get what is left.

use rollcall_replica::store_files_max;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::Warning;
use crate::connections::ConnectionLimit;

/// With so many files, each share has its full size. With fewer, all shrink in proportion.
const FILES_ENOUGH: usize = 10_000;

/// For a process without a limit. Linux allows no more. macOS has no hard limit by default, but may refuse a soft one
/// beyond its `OPEN_MAX`.
const FILES_MAX: usize = if cfg!(target_os = "macos") { 10_240 } else { 1 << 30 };

/// Without `connections_max`. Each connection takes 10 to 25 kB, and many machines have more files than memory.
const CONNECTIONS_DEFAULT: usize = 30_000;

/// Standard streams, runtimes, listeners, the store's directories, backups, certificates, keys of issuers, traces, and
/// pipes to workers.
const OWN_FILES: usize = 64;

/// How much of each kind a node may have open at once.
#[derive(Clone, Copy, Debug)]
pub struct FileBudget {
    /// What the process may open.
    pub files: usize,
    /// At all ports but the peer port.
    pub clients: ConnectionLimit,
    /// Connections of clients that may carry watchers, which never yield. The others are for heartbeats and lookups.
    pub watching: usize,
    /// One tenant's part of these.
    pub tenant_watching: usize,
    /// A handful for each member, plus reconnects after a partition. Each may hold about 270 KiB.
    pub peers: ConnectionLimit,
    /// Connections of checks. If all hang until the default timeout, 100 of one tenant still end every second.
    pub checks: usize,
    /// Attempts at further addresses of a name, while a check waits for the first.
    pub further_attempts: usize,
    /// Look-ups of names for checks. Each also occupies one of 512 threads for blocking work.
    pub lookups: usize,
    /// Documents that clients ask the node to fetch, with up to two connections each.
    pub fetches: usize,
    /// Requests to the targets of alerts.
    pub alerts: usize,
    /// Requests to a model for the tasks of searches. Ollama and TEI queue 512 for all nodes.
    pub embeddings: usize,
    connections_max: Option<usize>,
}

impl Default for FileBudget {
    /// For a process with files to spare.
    fn default() -> Self {
        Self::new(FILES_MAX, None)
    }
}

impl FileBudget {
    /// Raises the soft limit on open files, usually 1,024, to the hard one, and divides that.
    pub fn of_process(connections_max: Option<usize>) -> Self {
        let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
        // No limit is `None`, and stays.
        let raised = current.map(|current| current.max(maximum.unwrap_or(FILES_MAX as u64)));
        if let Err(error) = setrlimit(Resource::Nofile, Rlimit { current: raised, maximum }) {
            tracing::warn!(%error, current, "cannot raise the limit on open files");
        }
        let files = getrlimit(Resource::Nofile).current.and_then(|files| usize::try_from(files).ok());
        Self::new(files.unwrap_or(FILES_MAX), connections_max)
    }

    fn new(files: usize, connections_max: Option<usize>) -> Self {
        // At least two, because one tenant gets half of some shares.
        let share = |full: usize| (full * files.min(FILES_ENOUGH) / FILES_ENOUGH).max(2);
        let peers = ConnectionLimit { max: share(512).max(16), spare: share(64) };
        let (checks, further_attempts, lookups) = (2 * share(512), share(256) + share(128), share(128));
        let (fetches, alerts, embeddings, spare) = (share(32), share(128), share(32), share(256));
        // To members and to other clusters. Only operators add those.
        let dialled = share(256).max(12);
        let reserved = (OWN_FILES + store_files_max(files))
            + (peers.max + peers.spare + dialled)
            + (checks + further_attempts + lookups + 2 * fetches)
            + (alerts + embeddings + spare);
        // Below 256 files the reserve would leave nothing, though it is hardly ever used in full. And clients alone must
        // not reach the 80 % at which monitoring reports a lack of files.
        let room = files.saturating_sub(reserved).clamp(files / 5, files * 3 / 4);
        let max = connections_max.unwrap_or(CONNECTIONS_DEFAULT).min(room);
        let (watching, unused) = (max * 3 / 4, files.saturating_sub(reserved + max));
        Self {
            files,
            clients: ConnectionLimit { max, spare },
            watching,
            tenant_watching: watching - watching / 10,
            peers,
            checks,
            // Only files limit these two.
            further_attempts: further_attempts + unused / 4,
            alerts: alerts + unused / 4,
            lookups,
            fetches,
            embeddings,
            connections_max,
        }
    }

    /// Says what the node cannot do for lack of files.
    pub fn warning(&self) -> Option<Warning> {
        let Self { files, checks, clients: ConnectionLimit { max, .. }, .. } = *self;
        let lack = match self.connections_max.filter(|wanted| *wanted > max) {
            Some(wanted) => format!("so the node keeps {max} connections, not the {wanted} of connections_max"),
            None if files < FILES_ENOUGH => format!(
                "fewer than {FILES_ENOUGH}, so the node keeps {max} connections and runs {checks} checks at once"
            ),
            None => return None,
        };
        let detail = format!("the process may open only {files} files, {lack}: raise the limit (ulimit -n)");
        Some(Warning { name: "open_files", detail })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn manual_has_the_shares() {
        let manual = std::fs::read_to_string("../../docs/operate/connections.md").unwrap().replace(',', "");
        for files in [256, 1_024, 2_048, 10_000, 20_000, 40_000] {
            let FileBudget { clients, watching, checks, .. } = FileBudget::new(files, None);
            let row = format!("| {files} | {} | {watching} | {checks} |", clients.max);
            assert!(manual.contains(&row), "{row}");
        }
    }

    #[test]
    fn connections_max_applies_as_far_as_the_files_allow() {
        for (files, wanted, max, warns) in [
            (1 << 20, None, 30_000, false),
            (1 << 20, Some(200_000), 200_000, false),
            (65_536, Some(usize::MAX), 49_152, true),
            (10_000, Some(100), 100, false),
            (9_999, Some(100), 100, true),
            (100, None, 20, true),
        ] {
            let budget = FileBudget::new(files, wanted);
            assert_eq!((budget.clients.max, budget.warning().is_some()), (max, warns), "{files} {wanted:?}");
        }
    }
}
