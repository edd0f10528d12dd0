//! The configuration of a node: flags override environment variables, and these override the configuration file.

mod description;
mod elsewhere;
mod offline;
mod read;
mod settings;
mod start;
mod words;

use std::path::{Path, PathBuf};

use rollcall_api::node_name::name_of_host;
use rollcall_net::address::{is_loopback, is_wildcard, split_address};
use rollcall_net::tls::{self, TlsPort};
use rollcall_node::{BackupConfig, EmbeddingsConfig, JwtConfig};

use crate::protocols::{CommonSettings, OPEN_TO_CLIENTS};
use crate::registration::RegistrationLimits;
use crate::settings::{HostPattern, SettingGroup, Value};

pub use offline::{Location, Risk};
pub use read::ConfigError;
pub use settings::{Config, Settings};
pub use words::{Checks, LogFormat, LogLevel, NodeRole, Signatures, WhenRemoved};

const OPEN_TO_PEERS: &str = "is beyond loopback, where anyone can act as a node: set peer_tls_cert, peer_tls_key and \
    peer_tls_ca; or protect the network and set insecure";

impl Config {
    /// Adds the defaults and checks all settings. The error has every fault.
    fn checked(settings: Settings) -> Result<Self, Vec<String>> {
        let sources = settings.sources.clone();
        let mut faults = sources.faults.clone();
        let mut fault = |key: &str, message: &str| faults.push(sources.message(key, message));
        settings.check(&mut fault);
        let config = settings.into_config();
        config.check_rules(&mut fault);
        config.check_strangers(&mut fault);
        if faults.is_empty() { Ok(config) } else { Err(faults) }
    }

    /// Checks that the keys for JSON Web Tokens admit no strangers. Unlike the other faults of settings that name files,
    /// these do not depend on the machine.
    fn check_strangers(&self, fault: &mut impl FnMut(&str, &str)) {
        for (key, message) in self.jwt().gaps(self.auth) {
            fault(key, &message);
        }
    }

    /// Checks the rules that involve several settings, and the files that settings name.
    fn check_rules(&self, fault: &mut impl FnMut(&str, &str)) {
        // A faulty value is missing too, but already has its own fault.
        let is_reported = self.sources.by_key.contains_key("data_dir");
        if self.data_dir.as_ref().is_none_or(|dir| dir.as_os_str().is_empty()) && !is_reported {
            fault("data_dir", "must be given");
        }
        for port in [TlsPort::Client, TlsPort::Peer] {
            let files = self.certificates(port, &mut |key: &str, message: &str| {
                // A faulty path is missing too, but already has its own fault.
                if !self.sources.by_key.contains_key(key) {
                    fault(key, message);
                }
            });
            if let Some(files) = files {
                files.check(fault);
            }
        }
        let are_peers_known = self.given_files(TlsPort::Peer) == [true; 3];
        for (key, address, advertised, is_secured, remedy) in [
            ("listen", &self.listen, &self.advertise, self.identifies_clients(), OPEN_TO_CLIENTS),
            ("peer_listen", &self.peer_listen, &self.peer_advertise, are_peers_known, OPEN_TO_PEERS),
        ] {
            match split_address(address) {
                Some((host, _)) if !self.insecure && !is_loopback(host) && !is_secured => fault(key, remedy),
                Some((host, _)) if is_wildcard(host) && advertised.is_none() => {
                    fault(key, "listens at every address of this machine: set the address to advertise");
                }
                _ => {}
            }
        }
        if self.listen == self.peer_listen && split_address(&self.listen).is_some_and(|(_, port)| port != 0) {
            fault("peer_listen", "must differ from listen");
        }
        self.check_start(fault);
        if self.heartbeat_interval_ms >= self.election_timeout_ms_min {
            fault("election_timeout_ms_min", "must be greater than heartbeat_interval_ms");
        }
        if self.election_timeout_ms_min >= self.election_timeout_ms_max {
            fault("election_timeout_ms_max", "must be greater than election_timeout_ms_min");
        }
        if self.ttl_ms_max < self.ttl_ms_min {
            fault("ttl_ms_max", "must be at least ttl_ms_min");
        }
        if self.ttl_ms_default.is_some_and(|ttl_ms| !(self.ttl_ms_min..=self.ttl_ms_max).contains(&ttl_ms)) {
            fault("ttl_ms_default", "must be ttl_ms_min to ttl_ms_max");
        }
        if let Some((backups, data)) = self.backup_dir.as_deref().zip(self.data_dir.as_deref())
            && absolute(backups).starts_with(absolute(data))
        {
            fault("backup_dir", "must be outside data_dir, because a lost disk would take both");
        }
        if let Some(error) = self.check_ca.as_ref().and_then(|path| tls::authorities(path).err()) {
            let source = std::error::Error::source(&error).map(|source| format!(": {source}"));
            fault("check_ca", &format!("{error}{}", source.unwrap_or_default()));
        }
        self.embeddings(fault);
        for (key, message) in self.jwt().faults().into_iter().chain(self.protocols.faults(&self.common())) {
            fault(key, &message);
        }
    }

    /// Describes each setting that was given and has no effect.
    pub fn unused(&self) -> Vec<String> {
        let rules = [
            ("admin_token_file", "auth", !self.auth),
            ("first_token", "auth", !self.auth),
            ("first_token_file", "auth", !self.auth),
            ("replace_lost", "join", self.join.is_empty() && self.replace_lost),
            ("join_token", "join", self.join.is_empty()),
            ("voters_min", "dead_node_removal_ms", self.dead_node_removal_ms == 0),
            ("check_allow", "checks", self.checks == Checks::Off),
            ("check_ca", "checks", self.checks == Checks::Off),
            ("embeddings_model", "embeddings_url", self.embeddings_url.is_none()),
            ("embeddings_key_file", "embeddings_url", self.embeddings_url.is_none()),
            ("backup_every", "backup_dir", self.backup_dir.is_none()),
            ("backups_kept", "backup_dir", self.backup_dir.is_none()),
        ];
        let unused = rules.into_iter().filter(|(.., is_unused)| *is_unused).map(|(key, needed, _)| (key, needed));
        let unused = unused.chain(self.protocols.unused());
        let given = unused.filter(|(key, _)| self.sources.by_key.contains_key(*key));
        given.map(|(key, needed)| self.sources.message(key, &format!("has no effect without {needed}"))).collect()
    }

    /// The settings that name a port's certificate, its key and the authorities of callers.
    fn tls_settings(&self, port: TlsPort) -> [(&'static str, &Option<PathBuf>); 3] {
        match port {
            TlsPort::Client => {
                [("tls_cert", &self.tls_cert), ("tls_key", &self.tls_key), ("tls_client_ca", &self.tls_client_ca)]
            }
            TlsPort::Peer => [
                ("peer_tls_cert", &self.peer_tls_cert),
                ("peer_tls_key", &self.peer_tls_key),
                ("peer_tls_ca", &self.peer_tls_ca),
            ],
        }
    }

    /// Which of a port's files the operator gave. A faulty path counts, because it already has its own fault.
    fn given_files(&self, port: TlsPort) -> [bool; 3] {
        self.tls_settings(port).map(|(key, path)| path.is_some() || self.sources.by_key.contains_key(key))
    }

    /// Whether every client must prove its identity, and the client port uses TLS.
    fn identifies_clients(&self) -> bool {
        let [cert, key, ca] = self.given_files(TlsPort::Client);
        cert && key && (self.auth || ca)
    }

    fn certificates(&self, port: TlsPort, fault: &mut impl FnMut(&str, &str)) -> Option<tls::Files> {
        let peer_address = self.peer_advertise.as_ref().unwrap_or(&self.peer_listen);
        let host = split_address(peer_address).filter(|_| port == TlsPort::Peer).map(|(host, _)| host);
        let paths = self.tls_settings(port).map(|(_, path)| path.clone());
        tls::Files::from_settings(port, paths, host, fault)
    }

    /// The absolute path, for logs and errors.
    pub(crate) fn data_dir(&self) -> PathBuf {
        absolute(self.data_dir.as_deref().expect("`check_rules` demands it"))
    }

    /// The name that the cluster records for this node. None if the peer address gives the name: it has a host name, or
    /// is on loopback, where all nodes share one machine.
    pub(crate) fn name(&self) -> Option<String> {
        self.node_name.clone().or_else(|| {
            let (host, _) = split_address(self.peer_advertise.as_ref().unwrap_or(&self.peer_listen))?;
            if is_loopback(host) || name_of_host(host).is_some() {
                return None;
            }
            name_of_host(rustix::system::uname().nodename().to_str().ok()?).map(str::to_owned)
        })
    }

    /// The host names that the settings give this node.
    pub(crate) fn host_names(&self) -> Vec<HostPattern> {
        let addresses = [&self.advertise, &self.peer_advertise].into_iter().flatten().chain([&self.listen]);
        let hosts = addresses.filter_map(|address| split_address(address)).map(|(host, _)| host);
        // Clients of ARD fetch the manifest from the publisher's domain.
        let hosts = hosts.chain([self.ard_publisher.as_str()]);
        hosts.filter_map(|host| HostPattern::parse(host).ok()).chain(self.allowed_hosts.iter().cloned()).collect()
    }

    /// How the node makes backups by itself. None if it makes none.
    pub(crate) fn backups(&self) -> Option<BackupConfig> {
        let dir = absolute(self.backup_dir.as_deref()?);
        Some(BackupConfig { dir, interval: self.backup_every, kept: self.backups_kept })
    }

    /// The model for the search by meaning. None if the node has none.
    pub(crate) fn embeddings(&self, fault: &mut impl FnMut(&str, &str)) -> Option<EmbeddingsConfig> {
        let (model, key_file) = (self.embeddings_model.as_deref(), self.embeddings_key_file.as_deref());
        EmbeddingsConfig::from_settings(self.embeddings_url.as_deref()?, model, key_file, fault)
    }

    /// The certificates of a port, or none if it has no TLS.
    pub(crate) fn tls(&self, port: TlsPort) -> Option<tls::Files> {
        self.certificates(port, &mut |_, _| {})
    }

    /// The settings that all wire protocols share.
    pub(crate) fn common(&self) -> CommonSettings {
        let ttl_ms_default = RegistrationLimits::DEFAULT.ttl_ms_default.min(self.ttl_ms_max).max(self.ttl_ms_min);
        let registrations = RegistrationLimits {
            ttl_ms_min: self.ttl_ms_min,
            ttl_ms_default: self.ttl_ms_default.unwrap_or(ttl_ms_default),
            ttl_ms_max: self.ttl_ms_max,
            bytes_max: self.registration_bytes_max,
            batch_bytes_max: self.batch_bytes_max,
            name_bytes_max: self.name_bytes_max,
            tags_max: self.tags_max,
            capabilities_max: self.capabilities_max,
            ..RegistrationLimits::DEFAULT
        };
        CommonSettings {
            registrations,
            metrics_open: self.metrics_open,
            auth: self.auth,
            insecure: self.insecure,
            identifies_clients: self.identifies_clients(),
            ard_publisher: self.ard_publisher.to_ascii_lowercase(),
            datacenter: self.protocols.consul.consul_datacenter.to_ascii_lowercase(),
        }
    }

    /// How JSON Web Tokens are checked.
    pub(crate) fn jwt(&self) -> JwtConfig {
        JwtConfig {
            secret: self.jwt_secret.clone(),
            public_key_file: self.jwt_public_key_file.clone(),
            jwks: self.jwt_jwks.clone(),
            jwks_url: self.jwt_jwks_url.clone(),
            issuer: self.jwt_issuer.clone(),
            audience: self.jwt_audience.clone(),
            tenant: self.jwt_tenant.clone(),
            tenant_claim: self.jwt_tenant_claim.clone(),
            role_claim: self.jwt_role_claim.clone(),
            role_default: self.jwt_role_default,
        }
    }
}

fn absolute(path: &Path) -> PathBuf {
    std::path::absolute(path).unwrap_or_else(|_| path.to_owned())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::settings::{Setting, Source};

    fn config(text: &str) -> Result<Config, Vec<String>> {
        Config::checked(Settings::from_toml(text).unwrap())
    }

    fn faults(text: &str) -> Vec<String> {
        config(text).err().unwrap_or_default()
    }

    #[test]
    fn missing_setting_has_its_default() {
        let config = config("data_dir = \"/d\"\nbootstrap = true").unwrap();
        assert_eq!(config.listen, "127.0.0.1:7900");
        assert!(config.bootstrap);
        assert_eq!(config.common(), CommonSettings::default());
        assert!(config.idle_timeout_ms > 75_000, "load balancers keep connections for 60 s");
    }

    #[test]
    fn configuration_error_names_every_fault() {
        let faults = faults(
            "nonsense = 1\nttl_ms_min = \"x\"\nlisten = \"0.0.0.0:1\"\nbootstrap = true\njoin = [\"a:1\", \"b\"]\n\
             election_timeout_ms_min = 50\nsnapshot_entries = 0\ntenants = [\"a b\"]\nwatchers_max = 0\n\
             idle_timeout_ms = 999",
        );
        for key in [
            "nonsense",
            "ttl_ms_min",
            "data_dir",
            "listen",
            "bootstrap",
            "join",
            "election_timeout_ms_min",
            "snapshot_entries",
            "tenants",
            "watchers_max",
            "idle_timeout_ms",
        ] {
            assert!(faults.iter().any(|fault| fault.starts_with(&format!("{key}: "))), "{key} in {faults:?}");
        }
    }

    #[test]
    fn file_may_have_blanks_and_other_number_formats() {
        let text = "data_dir = \"/d\"\r\nlisten = \" localhost:1\"\r\nnode_role = \"Learner \"\r\nttl_ms_max = 9e4\r\ntenants = [\"a \"]";
        let config = config(text).unwrap();
        assert_eq!((config.listen.as_str(), config.node_role), ("localhost:1", NodeRole::Learner));
        assert_eq!((config.ttl_ms_max, config.tenants[0].as_str()), (90_000, "a"));
    }

    #[test]
    fn file_fault_names_its_line() {
        let faults = faults("data_dir = \"d\"\n\nnode_role = \"Vote\"\nttl_ms_max = 0.5\nttl = 1\n");
        assert_eq!(faults[0], "node_role: `Vote` is none of voter, learner (line 3)");
        assert!(faults[1].starts_with("ttl: unknown key (line 5)"), "{faults:?}");
        assert!(faults[2].contains("`0.5`") && faults[2].ends_with("(line 4)"), "{faults:?}");
    }

    #[test]
    fn address_beyond_loopback_needs_tls_or_insecure() {
        assert!(faults("data_dir = \"d\"\nlisten = \"10.0.0.1:1\"")[0].starts_with("listen: is beyond loopback"));
        assert!(faults("data_dir = \"d\"\nlisten = \"10.0.0.1:1\"\ninsecure = true").is_empty());
        // Without TLS, others on the network can read the tokens.
        assert!(faults("data_dir = \"d\"\nlisten = \"10.0.0.1:1\"\nauth = true")[0].starts_with("listen: is beyond"));
        assert!(faults("data_dir = \"d\"\nlisten = \"[::1]:0\"\npeer_listen = \"localhost:0\"").is_empty());
        assert!(faults("data_dir = \"d\"\nlisten = \"[::]:1\"\ninsecure = true")[0].contains("advertise"));
    }

    #[test]
    fn further_address_of_the_client_port_has_the_rule_of_listen() {
        let fault = |text: &str, address: &str| {
            let common = config(&format!("data_dir = \"d\"\n{text}")).unwrap().common();
            common.http_port_fault("x_listen", address)
        };
        let (key, message) = fault("", "10.0.0.1:1").unwrap();
        assert!(key == "x_listen" && message.starts_with("is beyond loopback"), "{message}");
        assert!(fault("auth = true", "0.0.0.0:1").is_some(), "others on the network could read the tokens");
        assert_eq!(fault("", "127.0.0.1:1"), None);
        assert_eq!(fault("insecure = true", "10.0.0.1:1"), None);
        let secured = CommonSettings { identifies_clients: true, ..CommonSettings::default() };
        assert_eq!(secured.http_port_fault("x_listen", "10.0.0.1:1"), None);
    }

    #[test]
    fn jwt_settings_that_admit_strangers_are_refused() {
        let keys = "jwt_jwks_url = 'https://sso.example/keys'";
        let named = "jwt_issuer = 'https://sso.example'\njwt_audience = 'rollcall'";
        let github = "jwt_issuer = 'https://token.actions.githubusercontent.com'\njwt_audience = 'rollcall'";
        for (text, fault) in [
            ("jwt_secret = 'a secret of sixteen bytes'".to_owned(), "jwt_secret: protects nothing"),
            (format!("{keys}\n{named}"), "jwt_jwks_url: protects nothing"),
            (format!("auth = true\n{keys}\njwt_issuer = 'i'"), "jwt_jwks_url: needs jwt_audience"),
            (format!("auth = true\n{keys}\njwt_audience = 'a'"), "jwt_jwks_url: needs jwt_issuer"),
            (format!("auth = true\n{}\n{named}", keys.replace("https", "http")), "jwt_jwks_url: must be an https"),
            (format!("auth = true\n{keys}\n{github}\njwt_tenant = 'shop'"), "jwt_tenant: admits every customer"),
        ] {
            let faults = faults(&format!("data_dir = 'd'\n{text}"));
            assert!(faults.len() == 1 && faults[0].starts_with(fault), "{text}: {faults:?}");
        }
        assert_eq!(faults(&format!("data_dir = 'd'\nauth = true\n{keys}\n{named}\njwt_tenant = 'shop'")), [""; 0]);
    }

    #[test]
    fn backups_lie_outside_the_data_directory() {
        let backup = |dir: &str| faults(&format!("data_dir = \"d/node\"\nbackup_dir = \"{dir}\""));
        for dir in ["d/node", "./d/node/backups"] {
            assert!(backup(dir)[0].starts_with("backup_dir: must be outside data_dir"), "{dir}");
        }
        assert!(backup("d/node-backups").is_empty());
        assert!(faults("data_dir = \"d\"\nbackup_dir = \"b\"\nbackup_every = \"10s\"")[0].contains("at least 1m"));
        let config = config("data_dir = \"d\"\nbackup_dir = \"/b\"\nbackup_every = \"1d 12h\"").unwrap();
        let interval = Duration::from_secs(36 * 3_600);
        assert_eq!(config.backups(), Some(BackupConfig { dir: "/b".into(), interval, kept: 28 }));
    }

    #[test]
    fn faulty_certificate_path_has_one_fault() {
        let others = "data_dir = \"d\"\nlisten = \"10.0.0.1:1\"\nauth = true\n";
        for paths in [["~/c", "k"], ["c", "~/k"], ["~/c", "~/k"]] {
            let [cert, key] = paths;
            let faults = faults(&format!("{others}tls_cert = \"{cert}\"\ntls_key = \"{key}\""));
            let faulty = paths.iter().filter(|path| path.starts_with('~')).count();
            assert_eq!(faults.len(), faulty, "{faults:?}");
            assert!(faults.iter().all(|fault| fault.contains("only a shell replaces")), "{faults:?}");
        }
        // The other file is still needed.
        let faults = faults(&format!("{others}tls_cert = \"~/c\"\ntls_client_ca = \"ca\""));
        assert!(faults.iter().any(|fault| fault.starts_with("tls_key: must be given together")), "{faults:?}");
    }

    #[test]
    fn stronger_source_overrides_weaker() {
        let strong = Settings { listen: Some("a:1".to_owned()), ..Settings::default() };
        let weak = Settings { listen: Some("b:1".to_owned()), insecure: Some(true), ..Settings::default() };
        let settings = strong.over(weak);
        assert_eq!((settings.listen.as_deref(), settings.insecure), (Some("a:1"), Some(true)));
    }

    #[test]
    fn setting_fault_names_flag_variable_or_line() {
        let missing = faults("");
        for Setting { key, flag, variable, .. } in Settings::all() {
            for (source, beginning, end) in [
                (Source::Flag, format!("--{flag}: "), ""),
                (Source::Variable, format!("{variable}: "), ""),
                (Source::Line(7), format!("{key}: "), " (line 7)"),
            ] {
                let mut settings = Settings::default();
                settings.set_from(source, key, &["~ ?".into()]);
                let is_text = settings.sources.faults.is_empty();
                let faults: Vec<_> = Config::checked(settings).unwrap_err();
                let caused: Vec<_> = faults.iter().filter(|fault| !missing.contains(fault)).collect();
                assert!(is_text || !caused.is_empty(), "{key} takes any value");
                for fault in caused {
                    assert!(fault.starts_with(&beginning) && fault.ends_with(end), "{key}: {fault}");
                }
            }
        }
    }

    #[test]
    fn fault_names_other_settings_as_they_were_given() {
        for (source, name) in [
            (Source::Flag, "--election-timeout-ms-min"),
            (Source::Variable, "ROLLCALL_ELECTION_TIMEOUT_MS_MIN"),
            (Source::Line(1), "election_timeout_ms_min"),
        ] {
            let mut settings = Settings { data_dir: Some("d".into()), ..Settings::default() };
            settings.set_from(source, "election_timeout_ms_min", &["900".into()]);
            let faults = Config::checked(settings).unwrap_err();
            assert_eq!(faults, [format!("election_timeout_ms_max: must be greater than {name}")]);
        }
    }

    #[test]
    fn setting_is_missing_if_blank() {
        for Setting { key, form, .. } in Settings::all() {
            for blank in ["", " \r", "\"\"", "' '"] {
                let mut settings = Settings::default();
                // An empty list is a value: it can replace a default.
                let is_list = form.ends_with(",…");
                let is_set = settings.set(key, &[blank.into()]);
                assert_eq!(is_set, Some(Ok(is_list)), "{key}: {blank:?}");
            }
        }
    }

    #[test]
    fn setting_accepts_quotes_and_synonyms() {
        let config = |variables: &[(&str, &str)]| {
            let mut settings = Settings::default();
            for (key, value) in [&[("data_dir", "d")], variables].concat() {
                settings.set_from(Source::Variable, key, &[value.into()]);
            }
            Config::checked(settings)
        };
        let quoted =
            config(&[("listen", "\"127.0.0.1:1\" "), ("drain_ms", "'7'"), ("tenants", "\"a, b,,\"")]).unwrap();
        assert_eq!((quoted.listen.as_str(), quoted.drain_ms, quoted.tenants.len()), ("127.0.0.1:1", 7, 2));
        for (word, level) in [("Warning", "warn"), ("notice", "info"), ("fatal", "error"), ("verbose", "debug")] {
            assert_eq!(config(&[("log_level", word)]).unwrap().log_level.as_str(), level);
        }
        for (given, directives) in [
            ("INFO , audit=Warning", "info,audit=warn"),
            ("rollcall_replica", "rollcall_replica"),
            ("warn,hyper::proto=trace", "warn,hyper::proto=trace"),
        ] {
            assert_eq!(config(&[("log_level", given)]).unwrap().log_level.as_str(), directives);
        }
        let faults = config(&[("log_level", "loud"), ("checks", "maybe")]).unwrap_err();
        assert_eq!(
            faults,
            [
                "ROLLCALL_LOG_LEVEL: `loud` is none of off, error, warn, info, debug, trace, TARGET=LEVEL",
                "ROLLCALL_CHECKS: `maybe` is none of off, on",
            ]
        );
    }

    #[test]
    fn path_with_quotes_or_shell_syntax_is_refused() {
        let data_dir = |path: &str| {
            let mut settings = Settings::default();
            settings.set_from(Source::Variable, "data_dir", &[path.into()]);
            Config::checked(settings).map(|config| config.data_dir)
        };
        for path in [
            "\"/data\"",
            "'/data'",
            "~/data",
            "$HOME/data",
            "/data\r",
            "/data ",
            " /data",
            "\u{feff}/data",
            "/data\u{1}",
        ] {
            let faults = data_dir(path).unwrap_err();
            assert!(faults[0].starts_with("ROLLCALL_DATA_DIR: ") && faults.len() == 1, "{path:?}: {faults:?}");
        }
        for path in ["/data", "./~data", "da ta", "data /", "-"] {
            assert_eq!(data_dir(path), Ok(Some(path.into())));
        }
    }

    #[test]
    fn setting_without_effect_is_reported() {
        let text = "data_dir = \"d\"\nmetrics_open = true\ndns_ttl_s = 1\nauth = false\nvoters_min = 2";
        let unused = config(text).unwrap().unused();
        assert_eq!(
            unused,
            [
                "voters_min: has no effect without dead_node_removal_ms (line 5)",
                "dns_ttl_s: has no effect without dns_listen (line 3)",
            ]
        );
        let used = text.replace("false", "true").replace("dns_ttl_s = 1", "dead_node_removal_ms = 5000");
        assert!(config(&used).unwrap().unused().is_empty());
    }
}
