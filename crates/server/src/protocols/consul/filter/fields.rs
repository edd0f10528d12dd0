//! The fields that filter expressions can name, with the names that they have in each list.

use super::super::lists::Form;

/// A field of a service, a check or a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::protocols::consul) enum Field {
    /// No instance has a value here.
    EmptyText,
    EmptyMap,
    False,
    Zero,
    Node,
    NodeId,
    NodeAddress,
    Address,
    TaggedAddresses,
    Datacenter,
    Id,
    Name,
    Tags,
    Port,
    Meta,
    Weight,
    WarningWeight,
    EnableTagOverride,
    Checks,
    CheckId,
    CheckName,
    CheckStatus,
    CheckNotes,
    CheckOutput,
    CheckType,
    CheckServiceId,
    CheckServiceName,
}

impl Field {
    pub(super) fn is_map(self) -> bool {
        matches!(self, Self::Meta | Self::TaggedAddresses | Self::EmptyMap)
    }

    pub(super) fn is_list(self) -> bool {
        matches!(self, Self::Tags | Self::Checks)
    }
}

/// The names of a list's fields.
pub(in crate::protocols::consul) type Fields = &'static [(&'static str, Field)];

pub(in crate::protocols::consul) fn fields_of(form: Form) -> Fields {
    match form {
        Form::Health => HEALTH,
        Form::Catalog | Form::Names => CATALOG,
        Form::Checks | Form::ChecksById => CHECKS,
        Form::Nodes => NODES,
        Form::Node | Form::NodeServices | Form::ServicesById => AGENT_SERVICES,
    }
}

const HEALTH: Fields = &[
    ("Node.ID", Field::NodeId),
    ("Node.Node", Field::Node),
    ("Node.Address", Field::NodeAddress),
    ("Node.Datacenter", Field::Datacenter),
    ("Node.TaggedAddresses", Field::EmptyMap),
    ("Node.Meta", Field::EmptyMap),
    ("Service.ID", Field::Id),
    ("Service.Service", Field::Name),
    ("Service.Kind", Field::EmptyText),
    ("Service.Connect.Native", Field::False),
    ("Service.Proxy.DestinationServiceName", Field::EmptyText),
    ("Service.Proxy.DestinationServiceID", Field::EmptyText),
    ("Service.Proxy.LocalServiceAddress", Field::EmptyText),
    ("Service.Proxy.LocalServicePort", Field::Zero),
    ("Service.Proxy.Upstreams", Field::EmptyMap),
    ("Service.Tags", Field::Tags),
    ("Service.Address", Field::Address),
    ("Service.Port", Field::Port),
    ("Service.TaggedAddresses", Field::TaggedAddresses),
    ("Service.EnableTagOverride", Field::EnableTagOverride),
    ("Service.Meta", Field::Meta),
    ("Service.Weights.Passing", Field::Weight),
    ("Service.Weights.Warning", Field::WarningWeight),
    ("Checks", Field::Checks),
    ("Checks.Node", Field::Node),
    ("Checks.CheckID", Field::CheckId),
    ("Checks.Name", Field::CheckName),
    ("Checks.Status", Field::CheckStatus),
    ("Checks.Notes", Field::CheckNotes),
    ("Checks.Output", Field::CheckOutput),
    ("Checks.ServiceID", Field::CheckServiceId),
    ("Checks.ServiceName", Field::CheckServiceName),
    ("Checks.ServiceTags", Field::Tags),
    ("Checks.Type", Field::CheckType),
];

const CATALOG: Fields = &[
    ("ID", Field::NodeId),
    ("Node", Field::Node),
    ("Address", Field::NodeAddress),
    ("Datacenter", Field::Datacenter),
    ("TaggedAddresses", Field::EmptyMap),
    ("NodeMeta", Field::EmptyMap),
    ("ServiceID", Field::Id),
    ("ServiceName", Field::Name),
    ("ServiceKind", Field::EmptyText),
    ("ServiceConnect.Native", Field::False),
    ("ServiceProxy.DestinationServiceName", Field::EmptyText),
    ("ServiceProxy.DestinationServiceID", Field::EmptyText),
    ("ServiceProxy.LocalServiceAddress", Field::EmptyText),
    ("ServiceProxy.LocalServicePort", Field::Zero),
    ("ServiceProxy.Upstreams", Field::EmptyMap),
    ("ServiceTags", Field::Tags),
    ("ServiceAddress", Field::Address),
    ("ServicePort", Field::Port),
    ("ServiceTaggedAddresses", Field::TaggedAddresses),
    ("ServiceMeta", Field::Meta),
    ("ServiceWeights.Passing", Field::Weight),
    ("ServiceWeights.Warning", Field::WarningWeight),
    ("ServiceEnableTagOverride", Field::EnableTagOverride),
];

const CHECKS: Fields = &[
    ("Node", Field::Node),
    ("CheckID", Field::CheckId),
    ("Name", Field::CheckName),
    ("Status", Field::CheckStatus),
    ("Notes", Field::CheckNotes),
    ("Output", Field::CheckOutput),
    ("ServiceID", Field::CheckServiceId),
    ("ServiceName", Field::CheckServiceName),
    ("ServiceTags", Field::Tags),
    ("Type", Field::CheckType),
];

const NODES: Fields = &[
    ("ID", Field::NodeId),
    ("Node", Field::Node),
    ("Address", Field::NodeAddress),
    ("Datacenter", Field::Datacenter),
    ("TaggedAddresses", Field::EmptyMap),
    ("Meta", Field::EmptyMap),
];

/// For objects of one service, without its node and checks.
const AGENT_SERVICES: Fields = &[
    ("ID", Field::Id),
    ("Service", Field::Name),
    ("Kind", Field::EmptyText),
    ("Connect.Native", Field::False),
    ("Proxy.DestinationServiceName", Field::EmptyText),
    ("Proxy.DestinationServiceID", Field::EmptyText),
    ("Proxy.LocalServiceAddress", Field::EmptyText),
    ("Proxy.LocalServicePort", Field::Zero),
    ("Proxy.Upstreams", Field::EmptyMap),
    ("Tags", Field::Tags),
    ("Address", Field::Address),
    ("Port", Field::Port),
    ("TaggedAddresses", Field::TaggedAddresses),
    ("EnableTagOverride", Field::EnableTagOverride),
    ("Meta", Field::Meta),
    ("Weights.Passing", Field::Weight),
    ("Weights.Warning", Field::WarningWeight),
];
