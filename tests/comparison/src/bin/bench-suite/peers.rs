//! Finds the systems that Rollcall is compared with.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;

use rollcall_comparison::etcd::etcd_binary;
use rollcall_comparison::zookeeper::zookeeper_class_path;
use rollcall_tests::consul::consul_binary;

use crate::Args;
use crate::store::Target;

/// The peers that this run measures.
pub(crate) struct Peers {
    /// The program.
    pub(crate) etcd: Option<PathBuf>,
    /// The class path for Java.
    pub(crate) zookeeper: Option<OsString>,
    /// The program.
    pub(crate) consul: Option<PathBuf>,
}

impl Peers {
    pub(crate) fn find(args: &Args) -> Self {
        Self {
            etcd: etcd_binary().filter(|_| !args.without_etcd),
            zookeeper: zookeeper_class_path().filter(|_| !args.without_zookeeper),
            consul: consul_binary().filter(|_| !args.without_consul),
        }
    }

    pub(crate) fn can_measure(&self, target: Target) -> bool {
        match target {
            Target::Rollcall => true,
            Target::Etcd => self.etcd.is_some(),
            Target::ZooKeeper => self.zookeeper.is_some(),
            Target::Consul => self.consul.is_some(),
        }
    }

    pub(crate) fn etcd_version(&self) -> Option<String> {
        self.etcd.as_deref().map(version_of_etcd)
    }
}

fn version_of_etcd(binary: &Path) -> String {
    let output = Command::new(binary).arg("--version").output();
    let text = output.map(|output| String::from_utf8_lossy(&output.stdout).into_owned()).unwrap_or_default();
    let version = text.lines().find_map(|line| line.strip_prefix("etcd Version: "));
    version.unwrap_or("of an unknown version").to_owned()
}
