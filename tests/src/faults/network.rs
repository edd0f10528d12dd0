//! A network that can lose, delay and reorder packets, and cut nodes off.
//!
//! Each node runs in a network namespace of its own, with one TUN device. This process has the other ends of the
//! devices. One thread reads each packet, and forwards, delays or drops it as the rules say. Namespaces and devices
//! disappear with the process.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{Mode, OFlags};
use rustix::thread::{LinkNameSpaceType, UnshareFlags, move_into_link_name_space, unshare_unsafe};

/// Delayed packets. If there are more, the network drops them.
const DELAYED_MAX: usize = 20_000;

/// How often the thread checks whether it must end.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

const DEVICE: &str = "roll0";

/// Why this machine allows no such network.
#[derive(Debug, thiserror::Error)]
#[error("{what} (root and /dev/net/tun are needed)")]
pub struct Unavailable {
    what: String,
    #[source]
    source: io::Error,
}

fn unavailable(what: &str) -> impl FnOnce(rustix::io::Errno) -> Unavailable {
    move |error| Unavailable { what: what.to_owned(), source: error.into() }
}

/// The network namespace of one machine.
#[derive(Clone, Debug)]
pub struct Namespace {
    pub address: String,
    handle: Arc<OwnedFd>,
}

impl Namespace {
    /// Moves the calling thread to this namespace, with the sockets and programs that it creates from now on.
    pub fn join(&self) {
        move_into_link_name_space(self.handle.as_fd(), Some(LinkNameSpaceType::Network))
            .expect("a namespace of this process");
    }

    /// Makes the program run in this namespace.
    #[expect(unsafe_code, reason = "only one system call runs between fork and exec")]
    pub fn enter(&self, command: &mut Command) {
        let handle = self.handle.clone();
        let enter = move || Ok(move_into_link_name_space(handle.as_fd(), Some(LinkNameSpaceType::Network))?);
        // SAFETY: setns is async-signal-safe and touches no memory of the parent.
        unsafe { command.pre_exec(enter) };
    }
}

/// What happens to packets from one machine to another.
#[derive(Clone, Copy, Debug, Default)]
pub struct Link {
    pub cut: bool,
    pub lost_percent: u32,
    /// Each packet has a random delay up to this, so packets overtake each other.
    pub delay_ms_max: u64,
    /// Delays the first packet of each TCP connection, and no other.
    pub connect_delay_ms: u64,
    /// Drops larger packets without a notice, as a wrong MTU does.
    pub packet_bytes_max: Option<usize>,
    /// Drops TCP packets to this port, as a firewall does. Answers from this port pass.
    pub blocked_port: Option<u16>,
}

impl Link {
    fn drops(&self, packet: &[u8]) -> bool {
        self.cut
            || self.packet_bytes_max.is_some_and(|bytes| packet.len() > bytes)
            || self
                .blocked_port
                .is_some_and(|port| tcp_header(packet).is_some_and(|tcp| tcp[2..4] == port.to_be_bytes()))
    }
}

#[derive(Clone, Copy, Debug, Default)]
pub struct PacketCounts {
    pub delivered: u64,
    pub cut: u64,
    pub lost: u64,
    pub delayed: u64,
    pub overtaken: u64,
}

#[derive(Debug)]
struct Rules {
    /// By the index of the sender, then of the receiver.
    links: Vec<Vec<Link>>,
    counts: PacketCounts,
}

/// The last number of the clients' address. Nodes have the numbers from 1, and further machines those after this.
const CLIENTS: usize = 200;
pub(super) const CLIENTS_ADDRESS: &str = "10.77.0.200";

#[derive(Debug)]
pub struct Network {
    pub namespaces: Vec<Namespace>,
    /// The machines without a node. The first is that of the clients.
    pub machines: Vec<Namespace>,
    rules: Arc<Mutex<Rules>>,
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Network {
    /// Creates a namespace for each node, and one for the clients. The calling thread moves to the namespace of the
    /// clients, with all threads that it starts later. So call this before starting a runtime.
    pub fn new(count: usize, seed: u64) -> Result<Self, Unavailable> {
        Self::with_machines(count, 1, seed)
    }

    /// As [`Self::new`], with this many [`Self::machines`].
    pub fn with_machines(count: usize, machines: usize, seed: u64) -> Result<Self, Unavailable> {
        let (mut namespaces, mut devices) = (Vec::new(), Vec::new());
        for number in (1..=count).chain(CLIENTS..CLIENTS + machines) {
            let (device, namespace) =
                std::thread::spawn(move || create_namespace(number)).join().expect("no panic")?;
            namespaces.push(namespace);
            devices.push(device);
        }
        let machines = namespaces.split_off(count);
        machines[0].join();
        let links = vec![vec![Link::default(); devices.len()]; devices.len()];
        let rules = Arc::new(Mutex::new(Rules { links, counts: PacketCounts::default() }));
        let stop = Arc::new(AtomicBool::new(false));
        let switch = Switch {
            devices,
            nodes: count,
            rules: rules.clone(),
            random: SmallRng::seed_from_u64(seed),
            delayed: BinaryHeap::new(),
            received: 0,
        };
        let stopped = stop.clone();
        let thread = Some(std::thread::spawn(move || switch.run(&stopped)));
        Ok(Self { namespaces, machines, rules, stop, thread })
    }

    fn rules(&self) -> MutexGuard<'_, Rules> {
        self.rules.lock().expect("no panic while the rules are locked")
    }

    /// Sets the link for each pair of nodes and each direction.
    pub fn set(&self, link: impl Fn(usize, usize) -> Link) {
        let mut rules = self.rules();
        let count = self.namespaces.len();
        for (from, links) in rules.links[..count].iter_mut().enumerate() {
            for to in (0..count).filter(|to| *to != from) {
                links[to] = link(from, to);
            }
        }
    }

    /// Changes the links between a node and one of [`Self::machines`], in both directions.
    pub fn change(&self, node: usize, machine: usize, change: impl Fn(&mut Link)) {
        let (mut rules, machine) = (self.rules(), self.namespaces.len() + machine);
        change(&mut rules.links[node][machine]);
        change(&mut rules.links[machine][node]);
    }

    /// Repairs the links between nodes.
    pub fn heal(&self) {
        self.set(|_, _| Link::default());
    }

    pub fn counts(&self) -> PacketCounts {
        self.rules().counts
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

/// Moves the calling thread to a new namespace, and creates a device there.
#[expect(unsafe_code, reason = "a new network namespace affects nothing outside of this thread")]
fn create_namespace(number: usize) -> Result<(OwnedFd, Namespace), Unavailable> {
    // SAFETY: open files stay shared with the other threads. Only the namespace of new sockets changes.
    unsafe { unshare_unsafe(UnshareFlags::NEWNET) }.map_err(unavailable("cannot create a network namespace"))?;
    let device = open_device().map_err(unavailable("cannot create a TUN device"))?;
    let own = rustix::fs::open("/proc/thread-self/ns/net", OFlags::RDONLY | OFlags::CLOEXEC, Mode::empty());
    let namespace = Namespace {
        address: format!("10.77.0.{number}"),
        handle: Arc::new(own.map_err(unavailable("cannot open the network namespace"))?),
    };
    let own_address = format!("{}/24", namespace.address);
    for arguments in [
        ["link", "set", "lo", "up"].as_slice(),
        &["address", "add", &own_address, "dev", DEVICE],
        &["link", "set", DEVICE, "up"],
    ] {
        let status = Command::new("ip").args(arguments).status();
        let status =
            status.map_err(|source| Unavailable { what: "cannot start `ip` (iproute2)".to_owned(), source })?;
        assert!(status.success(), "ip {arguments:?}: {status}");
    }
    Ok((device, namespace))
}

/// `struct ifreq`, the argument of TUNSETIFF.
#[repr(C)]
struct Request {
    name: [u8; 16],
    flags: i16,
    rest: [u8; 22],
}

#[expect(unsafe_code, reason = "rustix has no safe wrapper for TUNSETIFF")]
fn open_device() -> rustix::io::Result<OwnedFd> {
    const TUNSETIFF: rustix::ioctl::Opcode = 0x4004_54ca;
    const IFF_TUN_NO_PI: i16 = 0x1001;
    let device = rustix::fs::open("/dev/net/tun", OFlags::RDWR | OFlags::NONBLOCK | OFlags::CLOEXEC, Mode::empty())?;
    let mut request = Request { name: [0; 16], flags: IFF_TUN_NO_PI, rest: [0; 22] };
    request.name[..DEVICE.len()].copy_from_slice(DEVICE.as_bytes());
    // SAFETY: TUNSETIFF reads and writes one `struct ifreq`, whose size and layout `Request` has.
    unsafe {
        let set = rustix::ioctl::Setter::<TUNSETIFF, Request>::new(request);
        rustix::ioctl::ioctl(&device, set)?;
    }
    Ok(device)
}

/// A delayed packet: when it is due, its number in the order of arrival, its receiver, and its bytes.
type Delayed = Reverse<(Instant, u64, usize, Vec<u8>)>;

/// What to do with a packet.
enum Decision {
    Drop,
    Forward,
    Delay(Duration),
}

struct Switch {
    /// The interfaces of the nodes, and then those of the other machines.
    devices: Vec<OwnedFd>,
    nodes: usize,
    rules: Arc<Mutex<Rules>>,
    random: SmallRng,
    delayed: BinaryHeap<Delayed>,
    /// How many packets have arrived.
    received: u64,
}

impl Switch {
    fn run(mut self, stop: &AtomicBool) {
        let mut buffer = vec![0; 1 << 16];
        while !stop.load(Ordering::Relaxed) {
            for from in self.readable() {
                while let Ok(length) = rustix::io::read(&self.devices[from], &mut buffer) {
                    self.receive(from, &buffer[..length]);
                }
            }
            self.deliver_due();
        }
    }

    /// Waits until a packet arrives or is due. Returns the indexes of the devices that can be read.
    fn readable(&self) -> Vec<usize> {
        let next = self.delayed.peek();
        let due = next.map_or(CHECK_INTERVAL, |Reverse((due, ..))| due.duration_since(Instant::now()));
        let nanos = due.min(CHECK_INTERVAL).subsec_nanos();
        let timeout = Timespec { tv_sec: 0, tv_nsec: nanos.into() };
        let mut polled: Vec<PollFd<'_>> =
            self.devices.iter().map(|device| PollFd::from_borrowed_fd(device.as_fd(), PollFlags::IN)).collect();
        if poll(&mut polled, Some(&timeout)).is_err() {
            return Vec::new();
        }
        (0..polled.len()).filter(|index| polled[*index].revents().contains(PollFlags::IN)).collect()
    }

    fn receive(&mut self, from: usize, packet: &[u8]) {
        let Some(to) = self.destination(packet) else { return };
        self.received += 1;
        match self.decide(from, to, packet) {
            Decision::Drop => {}
            Decision::Forward => send(self.devices[to].as_fd(), packet),
            Decision::Delay(delay) => {
                self.delayed.push(Reverse((Instant::now() + delay, self.received, to, packet.to_vec())));
            }
        }
    }

    fn decide(&mut self, from: usize, to: usize, packet: &[u8]) -> Decision {
        let mut rules = self.rules.lock().expect("no panic while the rules are locked");
        let link = rules.links[from][to];
        let counts = &mut rules.counts;
        if link.drops(packet) {
            counts.cut += 1;
            return Decision::Drop;
        }
        if self.random.random_range(0..100) < link.lost_percent || self.delayed.len() >= DELAYED_MAX {
            counts.lost += 1;
            return Decision::Drop;
        }
        if link.connect_delay_ms > 0 && opens_connection(packet) {
            counts.delayed += 1;
            return Decision::Delay(Duration::from_millis(link.connect_delay_ms));
        }
        if link.delay_ms_max == 0 {
            counts.delivered += 1;
            return Decision::Forward;
        }
        counts.delayed += 1;
        Decision::Delay(Duration::from_micros(self.random.random_range(0..=link.delay_ms_max * 1_000)))
    }

    fn deliver_due(&mut self) {
        let now = Instant::now();
        while self.delayed.peek().is_some_and(|Reverse((due, ..))| *due <= now) {
            let Some(Reverse((_, number, to, packet))) = self.delayed.pop() else { break };
            send(self.devices[to].as_fd(), &packet);
            // A packet that arrived earlier still waits.
            let overtook = self.delayed.iter().take(64).any(|Reverse((_, other, ..))| *other < number);
            let mut rules = self.rules.lock().expect("no panic while the rules are locked");
            rules.counts.delivered += 1;
            rules.counts.overtaken += u64::from(overtook);
        }
    }

    /// The index of the receiver, from the last number of the packet's IPv4 destination.
    fn destination(&self, packet: &[u8]) -> Option<usize> {
        if packet.len() < 20 || packet[0] >> 4 != 4 || packet[16..19] != [10, 77, 0] {
            return None;
        }
        match usize::from(packet[19]) {
            number @ CLIENTS.. => Some(self.nodes + number - CLIENTS).filter(|index| *index < self.devices.len()),
            number if (1..=self.nodes).contains(&number) => Some(number - 1),
            _ => None,
        }
    }
}

/// Whether an IPv4 packet is TCP with SYN and without ACK.
fn opens_connection(packet: &[u8]) -> bool {
    tcp_header(packet).is_some_and(|tcp| tcp[13] & 0x12 == 0x02)
}

/// The fixed part of the TCP header, if an IPv4 packet has one.
fn tcp_header(packet: &[u8]) -> Option<&[u8]> {
    let start = usize::from(packet[0] & 0x0f) * 4;
    packet.get(start..start + 20).filter(|_| packet[9] == 6)
}

/// If the queue of the device is full, the packet is lost.
fn send(device: BorrowedFd<'_>, packet: &[u8]) {
    let _ = rustix::io::write(device, packet);
}
