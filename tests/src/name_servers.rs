//! Two name servers for one test, which the system's resolver of its programs asks.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, UdpSocket};
use std::sync::{Arc, Mutex};
use std::{fs, io, thread};

use rustix::mount::{MountPropagationFlags, mount_bind, mount_change};
use rustix::thread::{UnshareFlags, unshare_unsafe};

use crate::enter_local_network;

/// What a name server does with a query.
#[derive(Clone, Copy, Debug, Default)]
pub enum NameServerMode {
    #[default]
    Answers,
    Silent,
    ServFail,
    Refuses,
}

/// At first, every name has the address 127.0.0.1.
#[derive(Clone, Debug, Default)]
pub struct NameServers(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    modes: [NameServerMode; 2],
    hosts: BTreeMap<String, Option<Ipv4Addr>>,
}

impl NameServers {
    pub const ADDRESSES: [&str; 2] = ["127.0.53.1", "127.0.53.2"];

    /// Gives the calling thread a network and an `/etc/resolv.conf` of its own, with all threads and programs that it
    /// starts from now on. A silent server delays a lookup by `timeout_s`.
    ///
    /// # Errors
    /// If the machine cannot create namespaces. That takes root.
    #[expect(unsafe_code, reason = "a new mount namespace affects nothing outside of this thread")]
    pub fn enter(timeout_s: u32) -> io::Result<Self> {
        enter_local_network()?;
        // SAFETY: open files stay shared with the other threads. Only the thread's view of mounts changes.
        unsafe { unshare_unsafe(UnshareFlags::NEWNS) }?;
        mount_change("/", MountPropagationFlags::PRIVATE | MountPropagationFlags::REC)?;
        let [first, second] = Self::ADDRESSES;
        let settings = format!("nameserver {first}\nnameserver {second}\nsearch .\noptions timeout:{timeout_s}\n");
        // With a source after `dns`, as on RHEL, the system's resolver reports a failed lookup as a missing name.
        let sources = "hosts: files dns files\n";
        for (path, text) in [("/etc/resolv.conf", settings.as_str()), ("/etc/nsswitch.conf", sources)] {
            let file = tempfile::NamedTempFile::new()?;
            fs::write(&file, text)?;
            mount_bind(file.path(), path)?;
        }
        let servers = Self::default();
        for (index, address) in Self::ADDRESSES.into_iter().enumerate() {
            let (socket, servers) = (UdpSocket::bind((address, 53))?, servers.clone());
            thread::spawn(move || {
                let mut query = [0; 512];
                while let Ok((length, from)) = socket.recv_from(&mut query) {
                    if let Some(answer) = servers.answer(index, &query[..length]) {
                        let _ = socket.send_to(&answer, from);
                    }
                }
            });
        }
        Ok(servers)
    }

    pub fn set_modes(&self, modes: [NameServerMode; 2]) {
        self.0.lock().expect("no panic while locked").modes = modes;
    }

    /// Moves or removes the names with this first label.
    pub fn set_host(&self, label: &str, address: Option<Ipv4Addr>) {
        self.0.lock().expect("no panic while locked").hosts.insert(label.to_owned(), address);
    }

    fn answer(&self, server: usize, query: &[u8]) -> Option<Vec<u8>> {
        let state = self.0.lock().expect("no panic while locked");
        let (length, name) = query.get(12..)?.split_first()?;
        let label = str::from_utf8(name.get(..usize::from(*length))?).ok()?;
        let (code, address) = match (state.modes[server], state.hosts.get(label)) {
            (NameServerMode::Silent, _) => return None,
            (NameServerMode::ServFail, _) => (2, None),
            (NameServerMode::Refuses, _) => (5, None),
            (NameServerMode::Answers, Some(None)) => (3, None),
            (NameServerMode::Answers, Some(moved)) => (0, *moved),
            (NameServerMode::Answers, None) => (0, Some(Ipv4Addr::LOCALHOST)),
        };
        let mut answer = query.to_vec();
        answer[2..4].copy_from_slice(&[0x81, 0x80 | code]);
        let asks_for_ipv4 = query.ends_with(&[0, 1, 0, 1]);
        if let Some(address) = address.filter(|_| asks_for_ipv4) {
            // One record of type A for the name in the question, with a TTL of 0.
            answer[7] = 1;
            answer.extend([0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 0, 0, 4].into_iter().chain(address.octets()));
        }
        Some(answer)
    }
}
