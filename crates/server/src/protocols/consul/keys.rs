//! The keys by which Consul's clients name instances. The registry indexes them.
//!
//! What the registry finds anyway is no key: most IDs are the registry's ids, and most tags are in lower case.

use std::net::IpAddr;

pub(crate) use rollcall_node::hosts::{HOST, MACHINE};
use rollcall_registry::{KeySource, Lookup, OrderTerms, RegistrationView};

use super::agent::SERVICE_CHECK;
use super::document::{CheckStatus, Names};
use super::status::{self, MACHINE_MAINTENANCE_CHECK, MAINTENANCE_CHECK, for_each_check_status};
use crate::registration::naming::harms_gateways;

/// The `Node` of `catalog/register`, in lower case.
pub(crate) static NODE: KeySource = KeySource {
    name: "consul/node",
    reads_only_registration: true,
    texts: |_, registration, each| {
        if let Some(node) = Names::from_registration(registration).and_then(|names| names.node) {
            each(&node.name.to_ascii_lowercase());
        }
    },
};

/// The address of the instance's [`NODE`].
pub(crate) fn node_address(registration: &RegistrationView<'_>) -> Option<String> {
    Some(Names::from_registration(registration)?.node?.address)
}

/// The address that registered the instance, unless it is the host.
pub(crate) static CALLER: KeySource = KeySource {
    name: "consul/caller",
    reads_only_registration: true,
    texts: |_, registration, each| {
        if let Some(caller) = Names::from_registration(registration).and_then(|names| names.caller) {
            each(caller);
        }
    },
};

/// The ID of the service, unless it is the registry's id.
pub(crate) static SERVICE_ID: KeySource = KeySource {
    name: "consul/service",
    reads_only_registration: true,
    texts: |_, registration, each| {
        // Only `ID@ADDRESS` differs from its ID.
        if registration.id.contains('@')
            && let Some(names) = Names::from_registration(registration).filter(|names| names.id != registration.id)
        {
            each(&names.id);
        }
    },
};

/// The IDs of the checks, except for that of the service's maintenance, and `service:` with the registry's id.
pub(crate) static CHECK_ID: KeySource = KeySource {
    name: "consul/check",
    reads_only_registration: false,
    texts: |instance, registration, each| {
        let rare = &instance.rare;
        let names = rare.named_checks().is_empty().then(|| Names::from_registration(registration)).flatten();
        let implied = names
            .as_ref()
            .filter(|names| names.checks.is_empty())
            .map(|names| format!("{SERVICE_CHECK}{}", names.id));
        let unnamed = names.iter().flat_map(|names| &names.checks).map(|check| &*check.id).chain(implied.as_deref());
        let named = rare.checks().with_names().iter().map(|check| status::check_id(check, registration.id));
        let others = unnamed.chain(rare.orders().get(&OrderTerms::OF_MACHINE).map(|_| MACHINE_MAINTENANCE_CHECK));
        let ids = named.chain(others.map(Into::into));
        ids.filter(|id| id.strip_prefix(SERVICE_CHECK) != Some(registration.id)).for_each(|id| each(&id));
    },
};

/// The status of each check. The registry's status does not tell them.
pub(crate) static CHECK_STATUS: KeySource = KeySource {
    name: "consul/status",
    reads_only_registration: false,
    texts: |instance, registration, each| for_each_check_status(instance, registration, |it| each(it.as_str())),
};

/// The tags that have capitals, in lower case.
pub(crate) static TAG: KeySource = KeySource {
    name: "consul/tag",
    reads_only_registration: true,
    texts: |_, registration, each| {
        let tags = registration.tags.filter(|tag| tag.bytes().any(|byte| byte.is_ascii_uppercase()));
        tags.for_each(|tag| each(&tag.to_ascii_lowercase()));
    },
};

/// An empty text, if a client of this protocol registered a name for which other protocols' instances get a substitute.
pub(crate) static HARMFUL_NAME: KeySource = KeySource {
    name: "consul/harmful-name",
    reads_only_registration: true,
    texts: |_, registration, each| {
        if harms_gateways(registration.name) && Names::from_registration(registration).is_some() {
            each("");
        }
    },
};

/// Finds at least the services with this node or host.
pub(super) fn on_node(name: &str) -> Lookup {
    Lookup::Any([&HOST, &NODE, &MACHINE].map(|source| Lookup::Key(source.key(&name.to_ascii_lowercase()))).into())
}

/// Finds the services that are at an address, and those that it registered.
pub(super) fn of_machine(address: IpAddr) -> Lookup {
    Lookup::Any([&HOST, &CALLER].map(|source| Lookup::Key(source.key(&address.to_string()))).into())
}

pub(super) fn with_status(status: CheckStatus) -> Lookup {
    Lookup::Key(CHECK_STATUS.key(status.as_str()))
}

pub(super) fn with_tag_in_any_case(lower_case: &str) -> Lookup {
    Lookup::Any(vec![Lookup::Tag(lower_case.into()), Lookup::Key(TAG.key(lower_case))])
}

/// Finds at least the services with this ID.
pub(super) fn with_service_id(id: &str) -> Lookup {
    Lookup::Any(vec![Lookup::Id(id.into()), Lookup::Key(SERVICE_ID.key(id))])
}

/// Finds at least the services that have a check with this ID.
pub(super) fn with_check_id(id: &str) -> Lookup {
    let usual = id.strip_prefix(SERVICE_CHECK).map(|id| Lookup::Id(id.into()));
    let maintenance = id.strip_prefix(MAINTENANCE_CHECK).map(with_service_id);
    Lookup::Any(usual.into_iter().chain(maintenance).chain([Lookup::Key(CHECK_ID.key(id))]).collect())
}
