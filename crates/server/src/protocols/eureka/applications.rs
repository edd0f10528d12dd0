//! Instances by application, as in the responses that list them.

use std::borrow::Cow;
use std::collections::BTreeMap;

use bytes::Bytes;
use rollcall_node::pause;
use rollcall_registry::{Instance, InstanceView, Revision};

use super::document::listed_id;
use super::render::{ActionType, application_name, instance_tree};
use super::status::EurekaStatus;
use super::tree::Format;
use super::writer::Writer;

/// The instances of one application, by the ID that clients know. Clients keep one instance for each, so a response
/// has one too: otherwise their count would never be that of the node.
type Instances<'a> = BTreeMap<Cow<'a, str>, (&'a Instance, ActionType)>;

/// Instances by the name of their application. It lacks those without a usable address.
#[derive(Default)]
pub(super) struct Applications<'a>(BTreeMap<String, Instances<'a>>);

impl<'a> Applications<'a> {
    pub(super) async fn registered(found: &'a [InstanceView]) -> Self {
        let mut applications = Self::default();
        for view in found {
            applications.add(&view.instance, ActionType::Added);
            pause().await;
        }
        applications
    }

    pub(super) fn add(&mut self, instance: &'a Instance, action: ActionType) {
        let registration = instance.registration();
        if let Some(id) = listed_id(&registration) {
            self.0.entry(application_name(&registration)).or_default().insert(id, (instance, action));
        }
    }

    pub(super) async fn hash(&self) -> String {
        let mut counts = BTreeMap::new();
        for instances in self.0.values() {
            for (instance, _) in instances.values() {
                *counts.entry(EurekaStatus::from_instance(instance).as_str()).or_default() += 1;
                pause().await;
            }
        }
        hash(&counts)
    }

    /// The response with all applications. None if it is too large.
    pub(super) async fn write(&self, format: Format, revision: Revision, hash: String) -> Option<Bytes> {
        let (mut writer, revision) = (Writer::new(format), revision.to_string());
        writer.begin("applications", &[("versions__delta", &revision), ("apps__hashcode", &hash)], "application");
        for (name, instances) in &self.0 {
            write_application(name, instances, &mut writer).await?;
        }
        writer.end();
        writer.finish()
    }

    /// The response with the first application. Empty if there is none, and None if it is too large.
    pub(super) async fn write_first(&self, format: Format) -> Option<Bytes> {
        let Some((name, instances)) = self.0.first_key_value() else { return Some(Bytes::new()) };
        let mut writer = Writer::new(format);
        write_application(name, instances, &mut writer).await?;
        writer.finish()
    }
}

/// The numbers of instances by status, as in `DOWN_1_UP_7_`. Clients compare this with their own count.
pub(super) fn hash(counts: &BTreeMap<&str, u64>) -> String {
    counts.iter().map(|(status, count)| format!("{status}_{count}_")).collect::<Vec<_>>().concat()
}

async fn write_application(name: &str, instances: &Instances<'_>, writer: &mut Writer) -> Option<()> {
    writer.begin("application", &[("name", name)], "instance");
    for &(instance, action) in instances.values() {
        if let Some(tree) = instance_tree(instance, action) {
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
        InstanceId, LeaseId, Presence, RareFields, Registration, ServiceName, Status, TenantId, WallTime,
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
        let instances = (0..110_000).map(|n| (n.to_string().into(), (&instance, ActionType::Added))).collect();
        let applications = Applications([("WEB".to_owned(), instances)].into());
        for (is_json, end) in [(true, "}]}]}}"), (false, "</instance></application></applications>")] {
            let body = applications.write(Format { is_json, accepts_gzip: true }, Revision(1), String::new()).await;
            let text = std::io::read_to_string(GzDecoder::new(&body.unwrap()[..])).unwrap();
            assert!(text.len() > ANSWER_BYTES_MAX && text.ends_with(end), "{} bytes", text.len());
            assert_eq!(text.matches("ADDED").count(), 110_000);
        }
    }
}
