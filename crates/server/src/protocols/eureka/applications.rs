//! Instances by application, as in the responses that list them.

use std::borrow::Cow;
use std::collections::BTreeMap;

use bytes::Bytes;
use rollcall_node::pause;
use rollcall_registry::{InstanceView, Revision, Status};

use super::document::listed_id;
use super::render::{ActionType, Entry, instance_tree, shown_application};
use super::status::EurekaStatus;
use super::tree::Format;
use super::writer::Writer;
use crate::registration::naming::Naming;

/// The instances of one application, by the ID that clients know. Clients keep one instance for each, so a response
/// has one too: otherwise their count would never be that of the node.
type Instances<'a> = BTreeMap<Cow<'a, str>, Entry<'a>>;

/// The entries of each application, by its name, and in the order of the response.
#[derive(Default)]
pub(super) struct Applications<'a>(pub(super) BTreeMap<String, Vec<Entry<'a>>>);

impl<'a> Applications<'a> {
    /// It lacks the instances that have no [`listed_id`].
    pub(super) async fn registered(found: &'a [InstanceView], naming: &Naming) -> Self {
        let mut by_name = BTreeMap::<String, Instances<'a>>::new();
        for InstanceView { instance, .. } in found {
            if let Some((name, id)) = shown_application(&instance.registration(), naming).zip(listed_id(instance)) {
                by_name.entry(name).or_default().insert(id, Entry::new(instance, ActionType::Added));
            }
            pause().await;
        }
        let mut applications = Self::default();
        for (name, instances) in by_name {
            applications.0.insert(name, with_stopping_ones_out_of_service(instances).await);
        }
        applications
    }

    pub(super) async fn hash(&self) -> String {
        let mut counts = BTreeMap::new();
        for entry in self.0.values().flatten() {
            *counts.entry(entry.status.as_str()).or_default() += 1;
            pause().await;
        }
        hash(&counts)
    }

    /// The response with all applications. None if it is too large.
    pub(super) async fn write(&self, format: Format, revision: Revision, hash: String) -> Option<Bytes> {
        let (mut writer, revision) = (Writer::new(format), revision.to_string());
        writer.begin("applications", &[("versions__delta", &revision), ("apps__hashcode", &hash)], "application");
        for (name, entries) in &self.0 {
            write_application(name, entries, &mut writer).await?;
        }
        writer.end();
        writer.finish()
    }

    /// The response with the first application. Empty if there is none, and None if it is too large.
    pub(super) async fn write_first(&self, format: Format) -> Option<Bytes> {
        let Some((name, entries)) = self.0.first_key_value() else { return Some(Bytes::new()) };
        let mut writer = Writer::new(format);
        write_application(name, entries, &mut writer).await?;
        writer.finish()
    }
}

/// Applies the rule of [`stopping`](super::stopping) to all instances of an application.
async fn with_stopping_ones_out_of_service(instances: Instances<'_>) -> Vec<Entry<'_>> {
    let has_active = instances.values().any(|entry| entry.instance.status() == Status::Active);
    let mut entries = Vec::with_capacity(instances.len());
    for mut entry in instances.into_values() {
        if has_active && entry.instance.is_serving_its_pause() {
            entry.status = EurekaStatus::OutOfService;
        }
        entries.push(entry);
        pause().await;
    }
    entries
}

/// The numbers of instances by status, as in `DOWN_1_UP_7_`. Clients compare this with their own count.
pub(super) fn hash(counts: &BTreeMap<&str, u64>) -> String {
    counts.iter().map(|(status, count)| format!("{status}_{count}_")).collect::<Vec<_>>().concat()
}

async fn write_application(name: &str, entries: &[Entry<'_>], writer: &mut Writer) -> Option<()> {
    writer.begin("application", &[("name", name)], "instance");
    for entry in entries {
        if let Some(tree) = instance_tree(*entry, name, writer.is_json()) {
            writer.element("instance", tree).await?;
        }
    }
    writer.end();
    Some(())
}

#[cfg(test)]
mod tests {
    use flate2::read::GzDecoder;
    use rollcall_registry::{
        Instance, InstanceId, LeaseId, Presence, RareFields, Registration, ServiceName, TenantId, WallTime,
    };

    use super::super::writer::ANSWER_BYTES_MAX;
    use super::*;

    #[tokio::test]
    async fn list_of_110_000_instances_fits_with_gzip() {
        let (id, name) = (InstanceId::parse("web-1").unwrap(), ServiceName::parse("web").unwrap());
        let instance = Instance {
            tenant: TenantId::parse("default").unwrap(),
            registration: Registration::new(id, name, "http://web-1.shop.example.com:8080", 90_000).pack(),
            rare: RareFields::default(),
            reported_status: Status::Active,
            presence: Presence::Present,
            lease: LeaseId(1),
            revision: Revision(1),
            created_revision: Revision(1),
            registered_at: WallTime(0),
        };
        let entries = vec![Entry::new(&instance, ActionType::Added); 110_000];
        let applications = Applications([("WEB".to_owned(), entries)].into());
        for (is_json, end) in [(true, "}]}]}}"), (false, "</instance></application></applications>")] {
            let body = applications.write(Format { is_json, accepts_gzip: true }, Revision(1), String::new()).await;
            let text = std::io::read_to_string(GzDecoder::new(&body.unwrap()[..])).unwrap();
            assert!(text.len() > ANSWER_BYTES_MAX && text.ends_with(end), "{} bytes", text.len());
            assert_eq!(text.matches("ADDED").count(), 110_000);
        }
    }
}
