//! What one file defines.

use std::collections::BTreeSet;
use std::rc::Rc;

use rollcall_client::api::{Host, Registration, Status};

use super::check::Check;
use super::tree::{Fault, Object, Tree};
use super::{consul, consul_check, hcl, native};
use crate::agent_reader::Agent;
use crate::platform::parse_host;
use crate::platform::snapshot::{FILE, Template};

pub(super) enum Url {
    Given(String),
    /// Its parts before and after the machine's address.
    OnMachine(String, String),
}

pub(super) struct Service {
    pub(super) id: String,
    pub(super) template: Template,
    pub(super) url: Url,
    /// While all checks pass.
    pub(super) status: Status,
    pub(super) checks: Vec<Check>,
}

impl Service {
    /// Also names the other files that the copy depends on.
    pub(super) fn template_with(&self, files: &BTreeSet<&str>) -> Rc<Template> {
        let mut registration = self.template.registration.clone();
        let own = &mut registration.metadata.get_or_insert_default()[FILE];
        let names = own.as_str().into_iter().chain(files.iter().copied().filter(|name| *own != *name));
        *own = Vec::from_iter(names).join("/").into();
        let template = Template::new(self.template.place.clone(), registration, self.template.agent);
        Rc::new(Template { headers: self.template.headers.clone(), ..template })
    }
}

#[derive(Default)]
pub(super) struct Definitions {
    /// The name of the file.
    pub(super) name: String,
    pub(super) services: Vec<Service>,
    /// Those outside a service, each with the id of its service. One without counts for all.
    pub(super) checks: Vec<(Option<String>, Check)>,
    /// Of the machine, in the settings of Consul's agent.
    pub(super) advertised_address: Option<Host>,
    pub(super) bound_address: Option<Host>,
    /// Notes on what Rollcall has no place for.
    pub(super) skipped: Vec<String>,
    pub(super) notes: Vec<String>,
}

impl Definitions {
    pub(super) fn parse(name: &str, text: &str) -> Result<Self, Fault> {
        // An editor or a full disk leaves such a file.
        if text.trim().is_empty() {
            return Err(Fault {
                line: 1,
                message: "the file is empty; to remove its services, delete it".to_owned(),
            });
        }
        let text = text.replace("\r\n", "\n").replace('\r', "\n");
        let tree =
            if name.to_ascii_lowercase().ends_with(".hcl") { hcl::parse(&text) } else { Tree::from_json(&text) }?;
        let mut definitions = Self { name: name.to_owned(), ..Self::default() };
        for item in tree.items() {
            definitions.add(item.object("a definition")?)?;
        }
        if definitions.services.is_empty() && definitions.checks.is_empty() && definitions.skipped.is_empty() {
            definitions.notes.push(format!("{name} defines no service and no check"));
        }
        Ok(definitions)
    }

    fn add(&mut self, object: Object<'_>) -> Result<(), Fault> {
        // Also the body of a request to Consul, and an entry of its mesh.
        if object.has_any(&["name", "id", "kind", "url", "mcp", "a2a"]) {
            let is_consuls = object.has_any(&["kind", "port", "address", "check", "checks"]);
            return self.add_service(object, is_consuls);
        }
        // All other keys are settings of the agent.
        object.check_keys("service services check checks", false)?;
        for service in object.objects(&["service", "services"])? {
            self.add_service(service, true)?;
        }
        for check in object.objects(&["check", "checks"])? {
            let service = check.text("service_id")?;
            self.checks.extend(consul_check::parse(check, self.place(check))?.map(|check| (service, check)));
        }
        // They can also be templates, or stand for all addresses.
        let address = |key| object.parse(key, parse_host).ok().flatten();
        (self.advertised_address, self.bound_address) = (address("advertise_addr"), address("bind_addr"));
        Ok(())
    }

    fn add_service(&mut self, object: Object<'_>, may_be_consuls: bool) -> Result<(), Fault> {
        let service = match may_be_consuls && !object.has_any(&["url", "mcp", "a2a", "health_check"]) {
            true => consul::parse(object, self)?,
            false => Some(native::parse(object, self)?),
        };
        self.services.extend(service);
        Ok(())
    }

    pub(super) fn place(&self, object: Object<'_>) -> String {
        format!("{}, line {}", self.name, object.tree.line)
    }

    pub(super) fn template(
        &self,
        object: Object<'_>,
        mut registration: Registration,
        agent: Option<Agent>,
    ) -> Template {
        registration.metadata.get_or_insert_default().insert(FILE.to_owned(), self.name.as_str().into());
        Template::new(self.place(object), registration, agent)
    }
}
