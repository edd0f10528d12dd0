//! What a later machine takes from the earlier ones. Their files decide, so that the operator's edits count too.
//!
//! The warnings name settings without their values, which may be secret.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::Path;

use rollcall_api::node_name::means;
use rollcall_server::Settings;
use rollcall_server::settings::{Mark, Setting};
use rollcall_server::tls::init::client_port_hosts;
use toml::Table;

use super::document::Document;
use super::machine::Machine;
use super::{Hosts, NODE_CONFIG, settings};

/// An earlier machine whose folder is here.
pub(super) struct Earlier {
    machine: Machine,
    pub(super) config: Document,
    /// Those of its certificate for clients, if that is here.
    hosts: Option<Vec<String>>,
}

/// Leaves out broken files. Those of machines that stay have ended the command before.
pub(super) fn read(dir: &Path, machines: &[Machine]) -> Result<Vec<Earlier>, String> {
    let read = |machine: &Machine| {
        let folder = dir.join(machine.name());
        let config = Document::read(folder.join(NODE_CONFIG)).ok()??;
        Some(Earlier { machine: machine.clone(), config, hosts: client_port_hosts(&folder) })
    };
    let earlier: Vec<_> = machines.iter().filter_map(read).collect();
    earlier.iter().try_for_each(|it| settings::refuse_renamed(&it.config))?;
    Ok(earlier)
}

#[derive(Default)]
pub(super) struct Inherited {
    pub(super) settings: Table,
    /// For the certificates.
    pub(super) hosts: Vec<String>,
    pub(super) warnings: Vec<String>,
}

impl Inherited {
    /// `plain` is a new machine's file without further settings, and `given` are those of `--set`.
    pub(super) fn new(earlier: &[Earlier], plain: &Document, given: &Table) -> Self {
        let mut inherited = Self::default();
        if earlier.is_empty() {
            inherited
                .warnings
                .push(format!("No earlier machine has its {NODE_CONFIG} here, so nothing is inherited."));
            return inherited;
        }
        for setting in settings::common().filter(|setting| !given.contains_key(setting.key)) {
            inherited.add_setting(earlier, plain, setting);
        }
        for key in ["data_dir", "backup_dir", "zone"] {
            if earlier.iter().all(|it| it.config.value(key) != plain.value(key)) {
                inherited.leave(key);
            }
        }
        inherited.add_hosts(earlier);
        inherited
    }

    fn add_setting(&mut self, earlier: &[Earlier], plain: &Document, setting: &Setting) {
        let key = setting.key;
        let values = || earlier.iter().filter_map(|it| it.config.value(key));
        let is_own = |host: &str| !settings::is_on_every_machine(host) || is_of_a_machine(earlier, host);
        if values().filter_map(|value| settings::listen_host(setting, value)).any(is_own) {
            self.leave(key);
        } else if let Some(difference) = difference(earlier, key) {
            self.warnings.push(format!("{difference} New machines do not inherit it."));
        } else {
            match values().next() {
                value if value == plain.value(key) => {}
                Some(value) => self.settings.extend([(key.to_owned(), value.clone())]),
                None => self.leave(key),
            }
        }
    }

    fn leave(&mut self, key: &str) {
        self.warnings.push(format!("New machines do not inherit `{key}`. Check it in their {NODE_CONFIG}."));
    }

    fn add_hosts(&mut self, earlier: &[Earlier]) {
        let lists: Vec<&Vec<String>> = earlier.iter().filter_map(|it| it.hosts.as_ref()).collect();
        let all: BTreeSet<String> = lists.iter().copied().flatten().map(|host| host.to_ascii_lowercase()).collect();
        for host in all {
            if settings::is_on_every_machine(&host) || is_of_a_machine(earlier, &host) || Hosts::parse(&host).is_err()
            {
                continue;
            }
            let count = lists.iter().filter(|list| list.iter().any(|own| own.eq_ignore_ascii_case(&host))).count();
            // A further address of the only machine is most likely its own.
            if count == lists.len() && (count > 1 || host.parse::<IpAddr>().is_err()) {
                self.hosts.push(host);
            } else if count > 1 {
                let warning =
                    format!("Only some certificates are valid for {host}, so new machines do not inherit it.");
                self.warnings.push(warning);
            }
        }
    }

    /// The hosts for the certificates of a new machine.
    pub(super) fn hosts_of(&self, machine: &Machine) -> Hosts {
        let (own, mut hosts) = (&machine.hosts.others, machine.hosts.clone());
        let lacking = self.hosts.iter().filter(|host| !own.iter().any(|own| own.eq_ignore_ascii_case(host)));
        hosts.others.extend(lacking.cloned());
        hosts
    }
}

/// Whether a host is the address of a machine, or its name with or without a domain.
fn is_of_a_machine(earlier: &[Earlier], host: &str) -> bool {
    earlier.iter().any(|it| means(it.machine.name(), host) || means(host, &it.machine.address()))
}

/// Describes each setting that should be the same at all nodes, and stays different after `--set`.
pub(super) fn differences(earlier: &[Earlier], given: &Table) -> Vec<String> {
    let shared = settings::common().filter(|it| it.marks.contains(&Mark::Shared) && !given.contains_key(it.key));
    shared.filter_map(|setting| difference(earlier, setting.key)).collect()
}

fn difference(earlier: &[Earlier], key: &str) -> Option<String> {
    let first = earlier.first()?.config.value(key);
    let (same, others): (Vec<&Earlier>, Vec<&Earlier>) =
        earlier.iter().partition(|it| Settings::mean_the_same(key, [first, it.config.value(key)]));
    let [same, others] =
        [same, others].map(|all| all.iter().map(|it| it.machine.name()).collect::<Vec<_>>().join(", "));
    (!others.is_empty()).then(|| format!("`{key}` at {others} differs from that at {same}."))
}
