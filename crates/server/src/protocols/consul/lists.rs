//! Lists of services, checks and nodes. Many clients ask for the same list, and wait until it changes. The node then
//! encodes it once for all of them.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;

use axum::http::{StatusCode, Uri};
use axum::response::Response;
use bytes::Bytes;
use rollcall_node::AnswerEncoding;
use rollcall_registry::{Filter, FoldedText, Instance, InstanceView, Revision, Status};

use super::Consul;
use super::blocking::{Reading, Subject};
use super::caller::ConsulCaller;
use super::document::CheckStatus;
use super::filter::{self, Expression, Row};
use super::params::Parameters;
use super::render;
use super::view::{Check, ServiceView};
use crate::http::{ActiveRequest, Failure, text_body};
use crate::registration::JsonWriter;

/// Instances in one list.
pub(super) const INSTANCES_MAX: usize = 100_000;

pub(super) const LIST_BYTES_MAX: usize = 16 << 20;

/// All instances, also those whose leases have expired: to Consul's clients, these are critical.
pub(super) fn everything() -> Filter {
    Filter { statuses: Status::ALL.to_vec(), ..Filter::default() }
}

/// All instances of a service. The case of its name does not matter, as in Consul.
pub(super) fn service_named(name: &str) -> Filter {
    Filter { folded: vec![FoldedText::name_in_any_case(name)], ..everything() }
}

/// The entries of a list.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Form {
    Health,
    Catalog,
    Checks,
    Nodes,
}

/// What a list shows of the instances that the node finds.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Selection {
    pub(super) form: Form,
    /// Only services or checks with this status.
    pub(super) status: Option<CheckStatus>,
    /// A service must have all of them, in any case.
    pub(super) tags: Vec<Box<str>>,
    /// Only services on this node.
    pub(super) node: Option<Box<str>>,
}

impl Selection {
    pub(super) fn new(form: Form) -> Self {
        Self { form, status: None, tags: Vec::new(), node: None }
    }

    fn admits(&self, service: &ServiceView<'_>) -> bool {
        let has_tag = |tag: &str| { service.registration.tags }.any(|own| own.eq_ignore_ascii_case(tag));
        self.node.as_ref().is_none_or(|node| node.eq_ignore_ascii_case(&service.address))
            && self.tags.iter().all(|tag| has_tag(tag))
            && (self.form == Form::Checks || self.status.is_none_or(|status| service.status() == status))
    }
}

/// Encodes a list.
struct ListEncoding {
    selection: Selection,
    filter: Option<Expression>,
    datacenter: Arc<str>,
    accepts_gzip: bool,
}

impl ListEncoding {
    fn checks<'s>(&self, service: &'s ServiceView<'_>) -> impl Iterator<Item = &'s Check> {
        service.checks.iter().filter(move |check| {
            self.selection.status.is_none_or(|status| check.status == status) && self.fits(service, Some(*check))
        })
    }

    fn fits(&self, service: &ServiceView<'_>, check: Option<&Check>) -> bool {
        let row = Row { service, check, datacenter: &self.datacenter };
        self.filter.as_ref().is_none_or(|filter| filter.matches(row))
    }

    /// Whether the list shows something of an instance.
    fn shows(&self, service: &ServiceView<'_>) -> bool {
        self.selection.admits(service)
            && match self.selection.form {
                Form::Checks => self.checks(service).next().is_some(),
                Form::Health | Form::Catalog | Form::Nodes => self.fits(service, None),
            }
    }

    /// None if the list would be too large.
    fn write<'i>(&self, found: impl Iterator<Item = &'i Instance>) -> Option<Bytes> {
        let (mut text, mut nodes) = (vec![b'['], BTreeSet::new());
        let services = found.filter_map(ServiceView::new).filter(|service| self.shows(service));
        for service in services {
            let json = &mut JsonWriter(&mut text);
            match self.selection.form {
                Form::Health => render::write_health(json, &service, &self.datacenter),
                Form::Catalog => render::write_catalog(json, &service, &self.datacenter),
                Form::Checks => {
                    json.items(self.checks(&service), |json, check| {
                        render::write_check(json, &service, check);
                        json
                    });
                }
                Form::Nodes => {
                    nodes.insert(service.address);
                    continue;
                }
            }
            json.raw(",");
            if text.len() > LIST_BYTES_MAX {
                return None;
            }
        }
        for node in nodes {
            let json = &mut JsonWriter(&mut text);
            render::write_node(json, &node, &self.datacenter);
            json.raw(",");
        }
        // Each entry has a comma after it.
        text.pop_if(|last| *last == b',');
        text.push(b']');
        Some(text_body(text, self.accepts_gzip))
    }
}

impl AnswerEncoding for ListEncoding {
    fn encode(&self, found: &[InstanceView], _: Revision) -> Option<Bytes> {
        self.write(found.iter().map(|view| &*view.instance))
    }
}

pub(super) fn too_large() -> Failure {
    let detail = format!(
        "the list has more than {INSTANCES_MAX} instances or {LIST_BYTES_MAX} bytes: ask for one service, or use \
         `filter`"
    );
    Failure::new(StatusCode::PAYLOAD_TOO_LARGE, "answer_too_large", detail)
}

impl Consul {
    /// Answers a request for a list, after a change if the client waits for one.
    pub(super) async fn list(
        &self,
        work: &ActiveRequest,
        by: ConsulCaller,
        uri: &Uri,
        instances: Filter,
        select: impl FnOnce(&mut Parameters) -> Selection,
    ) -> Result<Response, Failure> {
        let mut params = Parameters::parse(uri);
        let reading = Reading::take(&mut params, &self.datacenter);
        let selection = select(&mut params);
        self.list_selected(work, by, instances, (params, reading, selection)).await
    }

    async fn list_selected(
        &self,
        work: &ActiveRequest,
        mut by: ConsulCaller,
        instances: Filter,
        (mut params, reading, selection): (Parameters<'_>, Reading, Selection),
    ) -> Result<Response, Failure> {
        let filter = params.filter(filter::fields_of(selection.form));
        params.check()?;

        let shown = reading.wait(&self.node, work, &mut by, Subject::Instances(&instances)).await?;
        let (search, is_shared) = (by.search(instances), filter.is_none() && selection.node.is_none());
        let (datacenter, accepts_gzip) = (self.datacenter.clone(), by.accepts_gzip);
        let encoding = ListEncoding { selection, filter, datacenter, accepts_gzip };
        if is_shared {
            let key = (encoding.selection.clone(), accepts_gzip);
            let make = || Ok::<Arc<dyn AnswerEncoding>, Infallible>(Arc::new(encoding));
            let Ok(encoding) = self.encodings.get_or_insert_with(&key, make);
            let answer = self.node.answer(&by, search, INSTANCES_MAX, &encoding).await.ok_or_else(too_large)?;
            return Ok(shown.response(answer.body, answer.revision));
        }
        // Few clients have the same filter. So the node searches for each of them, and counts only what fits.
        let fits = |instance: &Instance| ServiceView::new(instance).is_some_and(|service| encoding.shows(&service));
        let found = self.node.find_all(&by, search, INSTANCES_MAX, fits).await;
        let (found, revision) = found.ok_or_else(too_large)?;
        let body = encoding.write(found.iter().map(|view| &*view.instance)).ok_or_else(too_large)?;
        Ok(shown.response(body, revision))
    }
}
