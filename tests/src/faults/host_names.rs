//! Host names for the nodes, which can lead to the wrong nodes.

use std::{fs, io};

use rustix::mount::{MountPropagationFlags, mount_bind, mount_change};
use rustix::thread::{UnshareFlags, unshare_unsafe};
use tempfile::NamedTempFile;

use super::network::Network;
use crate::Node;

const PEER_PORT: u16 = 7901;

/// An `/etc/hosts` that only the thread that made it and its child processes see.
#[derive(Debug)]
pub struct HostNames {
    file: NamedTempFile,
    addresses: Vec<String>,
}

impl HostNames {
    /// Fails if this process may not mount files.
    #[expect(unsafe_code, reason = "a new mount namespace affects nothing outside of this thread")]
    pub fn enter(network: &Network) -> io::Result<Self> {
        let addresses = network.namespaces.iter().map(|namespace| namespace.address.clone()).collect();
        let names = Self { file: NamedTempFile::new()?, addresses };
        names.shift(0);
        // SAFETY: open files stay shared with the other threads. Only the thread's view of mounts changes.
        unsafe { unshare_unsafe(UnshareFlags::NEWNS) }?;
        mount_change("/", MountPropagationFlags::PRIVATE | MountPropagationFlags::REC)?;
        mount_bind(names.file.path(), "/etc/hosts")?;
        Ok(names)
    }

    /// Lets the other nodes call this one by its name.
    pub fn advertise(&self, node: &mut Node) {
        let peer_address = node.peer_address();
        let (address, _) = peer_address.split_once(':').expect("an IPv4 address and a port");
        let number = self.addresses.iter().position(|known| known == address).expect("a node of this network");
        node.add_argument(&format!("--peer-advertise=peer-{number}.example:{PEER_PORT}"));
    }

    /// Gives the node all names as its `join`, as the chart does. A node without a leader asks who is at each of them.
    pub fn join_all(&self, node: &mut Node) {
        let names = (0..self.addresses.len()).map(|number| format!("peer-{number}.example:{PEER_PORT}"));
        node.set_join(&names.collect::<Vec<_>>().join(","));
    }

    /// Gives each name the address of the node that comes so many places later. To its callers, that is the same as
    /// nodes which have exchanged their addresses, and names that have not followed yet.
    pub fn shift(&self, places: usize) {
        let addresses = self.addresses.iter().cycle().skip(places).take(self.addresses.len());
        self.write(addresses.enumerate().map(|(number, address)| format!("{address} peer-{number}.example\n")));
    }

    /// Gives the nodes these names instead, in their order.
    pub fn set(&self, names: &[&str]) {
        self.write(self.addresses.iter().zip(names).map(|(address, name)| format!("{address} {name}\n")));
    }

    fn write(&self, lines: impl Iterator<Item = String>) {
        fs::write(&self.file, format!("127.0.0.1 localhost\n{}", lines.collect::<String>()))
            .expect("a writable file");
    }
}
