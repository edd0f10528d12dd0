//! What a node says about its machine and its configuration, so that operators can compare nodes.

use std::fmt;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use rollcall_node::metrics::Writer;
use xxhash_rust::xxh3::xxh3_64;

/// All processes on one kernel read the same random text here, also those in containers.
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";

#[derive(Debug)]
pub(crate) struct Description {
    /// The zone that the operator named, or an empty text.
    pub(crate) zone: String,
    /// Whether everyone who reaches the port can use it.
    pub(crate) open_ports: [(&'static str, bool); 2],
    /// The values of the settings that should be the same at all nodes.
    pub(crate) shared_settings: Vec<(&'static str, String)>,
    /// The settings that decide what the node does on an empty directory.
    pub(crate) start: [(&'static str, String); 4],
}

impl Collector for Description {
    fn encode(&self, encoder: DescriptorEncoder) -> fmt::Result {
        let mut writer = Writer(encoder);
        let boot = std::fs::read(BOOT_ID).map_or_else(|_| String::new(), |id| format!("{:016x}", xxh3_64(&id)));
        let help = "Always 1. Nodes with the same `boot` share a machine. The operator named the `zone`.";
        writer.gauges("machine_info", help, None, [([("boot", boot), ("zone", self.zone.clone())], 1.0)])?;
        let help = "Always 1. The labels are the settings that decide what the node does on an empty directory.";
        writer.gauges("start_info", help, None, [(self.start.clone(), 1.0)])?;
        let ports =
            self.open_ports.map(|(port, is_open)| ([("port", port.to_owned())], f64::from(u8::from(is_open))));
        let help = "1 if everyone who reaches a port can use it: beyond loopback, without TLS or without identity.";
        writer.gauges("port_open", help, None, ports)?;
        // 32 bits, because a sample cannot hold 64.
        let hash = |value: &str| (xxh3_64(value.as_bytes()) >> 32) as f64;
        let settings =
            self.shared_settings.iter().map(|(key, value)| ([("setting", (*key).to_owned())], hash(value)));
        let help = "A hash of each setting that should be the same at all nodes.";
        writer.gauges("setting_hash", help, None, settings)
    }
}
