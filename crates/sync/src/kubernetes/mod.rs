//! Follows the Services and EndpointSlices of a cluster. It sends only `GET`.
//!
//! Read in this order: `mirror`, `slice`, `machines`, `service`.

mod machines;
mod mirror;
mod service;
mod slice;

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::path::PathBuf;
use std::pin::pin;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use k8s_openapi::api::core::v1::{Namespace, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::config::{KubeConfigOptions, Kubeconfig};
use kube::{Api, Client, Config};
use tokio::time::{Instant, sleep, sleep_until};

use crate::error::{Error, causes};
use crate::platform::keys::REGISTER;
use crate::platform::{Platform, Snapshot, in_time};
use machines::Machines;
use mirror::Mirror;
use service::SYSTEM;
use slice::{SERVICE_NAME, Slice};

/// A watch is silent both if nothing changes and if the server hangs.
const PING_INTERVAL: Duration = Duration::from_secs(5);

/// The server ends each watch after this time, so a longer silence shows a dead connection.
const WATCH_SECONDS: u32 = 30;

/// An endpoint that moves to another slice causes two events. Between them it seems gone.
const SETTLE_TIME: Duration = Duration::from_millis(100);

pub struct Kubernetes {
    /// Empty for all.
    pub namespaces: BTreeSet<String>,
    /// Whether to take Services without the label too.
    pub takes_all: bool,
    pub kubeconfig: Option<PathBuf>,
}

impl Platform for Kubernetes {
    fn kind(&self) -> &'static str {
        "kubernetes"
    }

    fn follow<'a>(&'a mut self, publish: &'a dyn Fn(Snapshot)) -> LocalBoxFuture<'a, Result<Infallible, Error>> {
        async move {
            let client = self.connect().await?;
            let identity = read_identity(&client).await?;
            let pinging = async {
                while read_identity(&client).await? == identity {
                    sleep(PING_INTERVAL).await;
                }
                Err(Error::Platform {
                    action: "follow Kubernetes".to_owned(),
                    reason: "kube-system has another UID, or the right to read it has changed".to_owned(),
                })
            };
            tokio::select! {
                ended = self.watch(&client, identity.as_deref(), publish) => ended,
                ended = pinging => ended,
            }
        }
        .boxed_local()
    }
}

impl Kubernetes {
    /// Reads the credentials each time, because they may have been renewed.
    async fn connect(&self) -> Result<Client, Error> {
        const ACTION: &str = "read the kubeconfig or the service account";
        let mut config = match &self.kubeconfig {
            Some(path) => {
                let file = Kubeconfig::read_from(path).map_err(|error| Error::setup(ACTION, &error))?;
                let config = Config::from_custom_kubeconfig(file, &KubeConfigOptions::default()).await;
                config.map_err(|error| Error::setup(ACTION, &error))?
            }
            None => Config::infer().await.map_err(|error| Error::setup(ACTION, &error))?,
        };
        config.read_timeout = Some(Duration::from_secs(u64::from(WATCH_SECONDS) * 2));
        // Its retries would hide an outage, while the copies are renewed.
        config.default_retry = false;
        Client::try_from(config).map_err(|error| Error::platform("connect to Kubernetes", &error))
    }

    async fn watch(
        &self,
        client: &Client,
        identity: Option<&str>,
        publish: &dyn Fn(Snapshot),
    ) -> Result<Infallible, Error> {
        let label = (!self.takes_all).then_some(REGISTER);
        let mut services = Mirror::new(client, &self.namespaces, label, service::trimmed);
        // Slices that people or other controllers write lack the labels of their Service.
        let mut slices = Mirror::new(client, &self.namespaces, Some(SERVICE_NAME), Slice::new);
        let (machines, mut publish_at) = (Machines::new(client), None);
        let mut machines_changed = pin!(machines.changed());
        loop {
            let has_news = publish_at.is_some() && services.is_complete() && slices.is_complete();
            let has_changed = tokio::select! {
                notice = slices.next() => slices.apply(notice, |slice| services.contains(&slice.service))?,
                notice = services.next() => services.apply(notice, |_| true)?,
                changed = &mut machines_changed => {
                    changed?;
                    machines_changed.set(machines.changed());
                    true
                }
                () = sleep_until(publish_at.unwrap_or_else(Instant::now)), if has_news => {
                    let snapshot = self.snapshot(identity, &services, &slices, &machines);
                    // Otherwise it lacks instances, and the next turn makes it again.
                    if !machines.read_missing().await? {
                        publish(snapshot);
                        publish_at = None;
                    }
                    false
                }
            };
            if has_changed {
                publish_at.get_or_insert_with(|| Instant::now() + SETTLE_TIME);
            }
        }
    }

    fn snapshot(
        &self,
        identity: Option<&str>,
        services: &Mirror<Service, Service>,
        slices: &Mirror<EndpointSlice, Slice>,
        machines: &Machines,
    ) -> Snapshot {
        let (mut snapshot, mut by_service) = (Snapshot::default(), BTreeMap::<_, Vec<_>>::new());
        slices.iter().for_each(|(_, slice)| by_service.entry(&slice.service).or_default().push(slice));
        for (key, service) in services.iter() {
            let slices = by_service.remove(key).unwrap_or_default();
            service::add(service, &slices, machines, self.takes_all && key.0 != SYSTEM, &mut snapshot);
        }
        if identity.is_none() {
            let note = "the role may not get the namespace kube-system, so another cluster with this --source is not noticed";
            snapshot.notes.insert(note.to_owned());
        }
        Snapshot { identity: identity.map(str::to_owned), ..snapshot }
    }
}

/// None with a role for single namespaces.
async fn read_identity(client: &Client) -> Result<Option<String>, Error> {
    const ACTION: &str = "reach Kubernetes";
    match in_time(ACTION, Api::<Namespace>::all(client.clone()).get(SYSTEM)).await? {
        Ok(namespace) => Ok(namespace.metadata.uid),
        Err(kube::Error::Api(status)) if status.code == 403 => Ok(None),
        Err(error) => Err(Error::Platform { action: ACTION.to_owned(), reason: explain(&error) }),
    }
}

fn explain(error: &kube::Error) -> String {
    match error {
        kube::Error::Api(status) => format!("{} ({})", status.message, status.code),
        error => causes(error),
    }
}
