//! Follows the Services and EndpointSlices of a cluster. It sends only `GET`.
//!
//! Read in this order: `mirror`, `slice`, `machines`, `service`, `definition`, `scope`.

mod definition;
mod machines;
mod mirror;
mod scope;
mod service;
mod slice;

use std::convert::Infallible;
use std::os::unix::fs::FileTypeExt;
use std::path::PathBuf;
use std::time::Duration;
use std::{env, io};

use futures_util::FutureExt;
use futures_util::future::{LocalBoxFuture, select_all};
use http_body_util::{BodyExt, LengthLimitError, Limited};
use k8s_openapi::api::core::v1::Namespace;
use kube::client::{ClientBuilder, DynBody};
use kube::config::{KubeConfigOptions, Kubeconfig};
use kube::{Api, Client, Config};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout_at};
use tower::BoxError;
use tower::util::MapResponseLayer;

use crate::answer::{ANSWER_BYTES_MAX, ReadError};
use crate::error::{Error, causes};
use crate::platform::{Platform, Snapshot, in_time};
use machines::Machines;
pub use scope::Namespaces;
use scope::Scope;

/// Its UID is the identity of a cluster.
const SYSTEM: &str = "kube-system";

/// A watch is silent both if nothing changes and if the server hangs.
const PING_INTERVAL: Duration = Duration::from_secs(5);

/// Before a namespace or a Node that could not be read is tried again.
const FAILURE_PAUSE: Duration = Duration::from_secs(3);

/// Once a namespace is read, the first snapshot waits this long for the rest. A dry run sees no later one.
const START_WAIT: Duration = Duration::from_secs(3);

/// An endpoint that moves to another slice causes two events. Between them it seems gone.
const SETTLE_TIME: Duration = Duration::from_millis(100);

/// Each cluster in it takes some kilobytes.
const KUBECONFIG_BYTES_MAX: usize = 16 << 20;

pub struct Kubernetes {
    pub namespaces: Namespaces,
    /// Whether to take Services without the label too.
    pub takes_all: bool,
    pub kubeconfig: Option<PathBuf>,
}

impl Platform for Kubernetes {
    fn kind(&self) -> &'static str {
        "kubernetes"
    }

    fn selection(&self) -> String {
        let namespaces = self.namespaces.names().map(|name| format!("--namespace {name}"));
        Vec::from_iter(namespaces.chain(self.takes_all.then(|| "--all".to_owned()))).join(" ")
    }

    fn is_local(&self) -> bool {
        false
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
            let scopes = self.namespaces.scopes(&client, self.takes_all);
            let (machines, changed) = (Machines::new(&client), Notify::new());
            let reading = scopes.iter().map(|scope| scope.follow(&changed).boxed_local());
            tokio::select! {
                (never, ..) = select_all(reading) => match never {},
                never = machines.follow(&changed) => match never {},
                ended = publish_changes(&scopes, &machines, &changed, identity.as_deref(), publish) => ended,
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
        self.check_kubeconfig_size()?;
        let mut config = match &self.kubeconfig {
            Some(path) => {
                let file = Kubeconfig::read_from(path).map_err(|error| Error::setup(ACTION, &error))?;
                let config = Config::from_custom_kubeconfig(file, &KubeConfigOptions::default()).await;
                config.map_err(|error| Error::setup(ACTION, &error))?
            }
            None => Config::infer().await.map_err(|error| Error::setup(ACTION, &error))?,
        };
        config.read_timeout = Some(mirror::SILENCE_MAX * 2);
        // Its retries would hide an outage, while the copies are renewed.
        config.default_retry = false;
        let builder = ClientBuilder::try_from(config);
        let builder = builder.map_err(|error| Error::platform("connect to Kubernetes", &error))?;
        let limit = |response: http::Response<Box<DynBody>>| {
            response.map(|body| Limited::new(body, ANSWER_BYTES_MAX).map_err(name_limit))
        };
        Ok(builder.with_layer(&MapResponseLayer::new(limit)).build())
    }

    /// The library reads a kubeconfig of any size. It reports all other faults itself.
    fn check_kubeconfig_size(&self) -> Result<(), Error> {
        let paths = match (&self.kubeconfig, env::var_os("KUBECONFIG").filter(|list| !list.is_empty())) {
            (Some(path), _) => vec![path.clone()],
            (None, Some(list)) => env::split_paths(&list).collect(),
            (None, None) => Vec::from_iter(env::home_dir().map(|home| home.join(".kube/config"))),
        };
        // A pipe can be read only once.
        for path in paths.iter().filter(|path| path.metadata().is_ok_and(|file| !file.file_type().is_fifo())) {
            if let Err(error) = rollcall_text_file::read_bytes(path, KUBECONFIG_BYTES_MAX)
                && error.kind() == io::ErrorKind::FileTooLarge
            {
                return Err(Error::setup(&format!("read {}", path.display()), &error));
            }
        }
        Ok(())
    }
}

fn name_limit(error: BoxError) -> BoxError {
    if error.is::<LengthLimitError>() { ReadError::TooLarge.into() } else { error }
}

fn is_too_large(error: &kube::Error) -> bool {
    let mut chain = std::iter::successors(std::error::Error::source(error), |&error| error.source());
    chain.any(|error| matches!(error.downcast_ref(), Some(ReadError::TooLarge)))
}

/// Fails if no scope can be read.
async fn publish_changes(
    scopes: &[Scope<'_>],
    machines: &Machines,
    changed: &Notify,
    identity: Option<&str>,
    publish: &dyn Fn(Snapshot),
) -> Result<Infallible, Error> {
    let mut first_due_at = None;
    loop {
        sleep(SETTLE_TIME).await;
        // This snapshot also has the changes of that time.
        changed.notified().now_or_never();
        let mut snapshot = Snapshot { identity: identity.map(str::to_owned), ..Snapshot::default() };
        if identity.is_none() {
            let note = "the role may not get the namespace kube-system, so another cluster with this --source is not noticed";
            snapshot.notes.insert(note.to_owned());
        }
        machines.begin_snapshot();
        let reads: Vec<_> = scopes.iter().map(|scope| scope.add(machines, &mut snapshot)).collect();
        if reads.contains(&Some(Ok(()))) {
            let due_at = *first_due_at.get_or_insert_with(|| Instant::now() + START_WAIT);
            if Instant::now() < due_at && (reads.contains(&None) || machines.are_awaited()) {
                let _ = timeout_at(due_at, changed.notified()).await;
                continue;
            }
            publish(snapshot);
        } else if let Some(reasons) = reads.into_iter().map(|read| read?.err()).collect::<Option<Vec<_>>>() {
            return Err(Error::Platform { action: "follow Kubernetes".to_owned(), reason: reasons.join("; ") });
        }
        changed.notified().await;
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

async fn ask<T>(action: &str, request: impl Future<Output = kube::Result<T>>) -> Result<T, Error> {
    let answer = in_time(action, request).await?;
    answer.map_err(|error| Error::Platform { action: action.to_owned(), reason: explain(&error) })
}

fn explain(error: &kube::Error) -> String {
    match error {
        kube::Error::Api(status) => format!("{} ({})", status.message, status.code),
        error => causes(error),
    }
}
