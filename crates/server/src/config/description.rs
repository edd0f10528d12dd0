//! Describes a node's configuration in its metrics.

use rollcall_net::address::{is_loopback, split_address};
use rollcall_net::tls::TlsPort;

use super::{Config, Settings};
use crate::metrics::Description;
use crate::settings::{Mark, SettingGroup};

impl Config {
    pub(crate) fn description(&self) -> Description {
        let is_open = |address: &str, is_secured: bool| {
            !is_secured && split_address(address).is_some_and(|(host, _)| !is_loopback(host))
        };
        let are_peers_known = self.given_files(TlsPort::Peer) == [true; 3];
        Description {
            zone: self.zone.clone().unwrap_or_default(),
            open_ports: [
                ("client", is_open(&self.listen, self.identifies_clients())),
                ("peer", is_open(&self.peer_listen, are_peers_known)),
            ],
            shared_settings: self.shared_settings(),
            start: [
                ("bootstrap", self.bootstrap.to_string()),
                ("bootstrap_expect", self.bootstrap_expect.unwrap_or(0).to_string()),
                ("join", self.join.join(",")),
                ("replace_lost", self.replace_lost.to_string()),
            ],
        }
    }

    fn shared_settings(&self) -> Vec<(&'static str, String)> {
        let is_shared = |key: &str| {
            Settings::all().iter().any(|setting| setting.key == key && setting.marks.contains(&Mark::Shared))
        };
        Settings::values(self).into_iter().filter(|(key, _)| is_shared(key)).collect()
    }
}

#[cfg(test)]
mod tests {
    use crate::config::Settings;
    use crate::metrics::Description;

    fn description(text: &str) -> Description {
        let settings = Settings::from_toml(&format!("data_dir = \"d\"\n{text}")).unwrap();
        settings.resolve().unwrap().description()
    }

    #[test]
    fn shared_settings_are_described() {
        let all = description("").shared_settings;
        let changed = description("voters_min = 5\nconsul_datacenter = \"b\"\nzone = \"c\"\njoin_token = \"d\"")
            .shared_settings;
        let differ: Vec<_> = all.iter().zip(&changed).filter(|(one, other)| one != other).collect();
        assert!(matches!(differ[..], [(("voters_min", _), _), (("consul_datacenter", _), _)]), "{differ:?}");
    }

    #[test]
    fn port_is_open_beyond_loopback_without_identities() {
        let open = |text: &str| description(text).open_ports.map(|(_, is_open)| is_open);
        assert_eq!(open(""), [false, false]);
        assert_eq!(open("insecure = true\nlisten = \"10.0.0.1:1\""), [true, false]);
        assert_eq!(open("insecure = true\npeer_listen = \"10.0.0.1:1\""), [false, true]);
    }
}
