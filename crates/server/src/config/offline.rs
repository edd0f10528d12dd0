//! What commands that run beside a node take from its settings.

use std::path::PathBuf;

use rollcall_net::address::{is_loopback, is_wildcard, split_address};

use super::{Config, ConfigError, NodeRole, Settings};
use crate::settings::Source;

/// Where a node keeps its data, and where others reach it, as far as its settings say so.
#[derive(Clone, Debug, Default)]
pub struct Location {
    pub data_dir: Option<PathBuf>,
    pub api_address: Option<String>,
    pub peer_address: Option<String>,
    /// `join`, if the settings have `bootstrap_expect`.
    pub founders: Option<Vec<String>>,
}

/// A setting with which the node starts, and which will cause harm later.
#[derive(Clone, Debug)]
pub struct Risk {
    /// Identifies the rule, for programs.
    pub name: &'static str,
    pub what: String,
    pub help: &'static str,
}

impl Settings {
    /// The settings in the variables of this process.
    pub fn from_variables() -> Self {
        let mut settings = Self::default();
        for setting in Self::all() {
            let value = std::env::var_os(&setting.variable);
            if let Some(value) = value.filter(|value| !value.to_string_lossy().trim().is_empty()) {
                settings.set_from(Source::Variable, setting.key, &[value]);
            }
        }
        settings
    }

    /// The faults with which this program would not start in place of a node that runs with these settings. That node has
    /// read the files that they name, and this process may lack its rights or its directory, so it opens none of them.
    pub fn faults_at_restart(self) -> Result<Vec<String>, ConfigError> {
        let file = self.config.as_deref().map(Self::read).transpose()?.unwrap_or_default();
        let settings = self.over(file);
        let sources = settings.sources.clone();
        let mut faults = sources.faults.clone();
        settings.check_without_files(&mut |key: &str, message: &str| faults.push(sources.message(key, message)));
        Ok(faults)
    }

    /// Unlike [`Self::resolve`], opens none of the files that settings name: after a disaster, the data may be back
    /// before the certificates are.
    pub fn locate(self) -> Result<Location, ConfigError> {
        let file = self.config.as_deref().map(Self::read).transpose()?.unwrap_or_default();
        let settings = self.over(file);
        if !settings.sources.faults.is_empty() {
            return Err(ConfigError::Faulty { faults: settings.sources.faults });
        }
        let is_reachable =
            |address: &String| split_address(address).is_some_and(|(host, port)| !is_wildcard(host) && port != 0);
        Ok(Location {
            data_dir: settings.data_dir,
            api_address: settings.advertise.or(settings.listen.filter(is_reachable)),
            peer_address: settings.peer_advertise.or(settings.peer_listen.filter(is_reachable)),
            founders: settings.bootstrap_expect.and(settings.join),
        })
    }
}

impl Config {
    /// Looks at this machine's file system, with the rights of this process.
    pub fn risks(&self) -> Vec<Risk> {
        let bootstrap = self.bootstrap.then(|| Risk {
            name: "bootstrap_lasts",
            what: self.sources.message("bootstrap", "makes this node found a second cluster if it loses its disk"),
            help: "remove it after the first start, or give all nodes `bootstrap_expect` and `join` instead",
        });
        let backups = self.backups().and_then(|backups| backups.obstacle()).map(|why| Risk {
            name: "backup_dir_unusable",
            what: self.sources.message("backup_dir", &format!("the node could make no backup: {why}")),
            help: "create or mount the directory, with free space, and let the node's user write to it",
        });
        bootstrap.into_iter().chain(self.founders_risk()).chain(backups).collect()
    }

    fn founders_risk(&self) -> Option<Risk> {
        let (founders, own) = (self.bootstrap_expect?, self.own_peer_address());
        let is_founder = self.join.contains(own);
        let is_private =
            self.peer_advertise.is_none() && split_address(own).is_some_and(|(host, _)| is_loopback(host));
        let (name, what) = if founders == 1 && !(is_founder && is_private) {
            ("sole_founder", "names one founder, which may found an empty cluster if it loses its disk".to_owned())
        } else if !is_founder && self.node_role == NodeRole::Voter {
            (
                "not_a_founder",
                format!("lacks {own}, so the founders may found an empty cluster beside this node's data"),
            )
        } else if is_founder && self.node_role == NodeRole::Learner {
            ("learner_founder", format!("names {own}, a learner, so the founders cannot found a new cluster"))
        } else {
            return None;
        };
        let help = "with several machines, name all voters in `join` and `bootstrap_expect`, as `rollcall cluster init DIR` does";
        Some(Risk { name, what: self.sources.message("join", &what), help })
    }
}
