//! `rollcall run`: finds the address of a program, and offers the program once that address accepts connections.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::future::{OptionFuture, select_ok};
use rollcall_api::Instance;
use rollcall_api::address::{Address, Host};
use rollcall_api::stop::STARTED;
use rollcall_client::{Client, Consistency, Federated, Reporter};
use rollcall_signature::statement::SIGNATURE;
use serde_json::Value;
use tokio::net::{TcpStream, lookup_host};
use tokio::time::{Instant, sleep, timeout};

use super::readable_id::Ids;
use super::run_agent::RunningAgent;
use super::wrapper::Wrapper;
use super::{register, sign};
use crate::args::{Global, Run};
use crate::failure::Failure;
use crate::output::{note, printable};

/// A killed program is offered for at most this time. It leaves a heartbeat enough time to get past a frozen node.
const TTL_MS: u32 = 10_000;

/// Short, because a deploy may stop the next replica as soon as this one answers.
const CONNECT_PAUSE: Duration = Duration::from_millis(100);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);
const TWIN_PAUSE: Duration = Duration::from_millis(500);

/// A program that has run for so long probably shares its port, or is behind a proxy. This ends before a slow start is
/// reported under the same id.
const TWIN_WAIT_MAX: Duration = Duration::from_secs(30);

/// When the command first says why it still waits. Each further time is twice as late.
const FIRST_REMINDER: Duration = Duration::from_secs(5);

pub(super) async fn run(global: &Global, args: Run) -> Result<u8, Failure> {
    let is_agent = args.agent.mcp.is_some() || args.agent.a2a.is_some();
    if is_agent && args.key.sign_key.is_some() {
        tracing::warn!("the registration is not signed, because the nodes add the tools or the card to it");
    }
    let mut builder = super::builder(global, global.tenant.as_deref())?;
    if let Some(port) = args.startup_port {
        builder = builder.startup_port(port);
    }
    let client = super::build(if is_agent { builder } else { sign::with_key(builder, &args.key)? })?;
    let mut document = register::document(args.file.as_deref(), args.fields)?;
    // A file with a signature must stay as it is.
    if document["ttl_ms"].is_null() && document[SIGNATURE].is_null() {
        document["ttl_ms"] = TTL_MS.into();
    }
    if args.port.is_some() || args.no_wait && document["url"].is_null() {
        document["url"] = own_url(&client, args.port).await?.into();
    }
    let address = (!args.no_wait).then(|| tcp_address(document["url"].as_str())).transpose();
    let address = address.map_err(|what| Failure::Usage { what })?;
    let agent = RunningAgent::new(args.agent, &mut document)?;
    let mut taken = None;
    if let Some(address) = &address
        && matches!(timeout(CONNECT_PAUSE, connect(address)).await, Ok(Ok(())))
    {
        note(&format!("another process already accepts connections at {address}; if that is a proxy, use --check"));
        taken = Some(address);
    }
    let stop_pause = args.stop_pause.unwrap_or(Reporter::STOP_PAUSE);
    let ids = if is_agent || args.key.sign_key.is_none() { Ids::Readable } else { Ids::Usual };
    let wrapper = Wrapper {
        client: client.clone(),
        format: global.output,
        stop_pause,
        ids,
        awaits_port: address.is_some(),
        agent,
    };
    let ready = async {
        let mut document = document.clone();
        if let Some(address) = taken {
            let _ = timeout(TWIN_WAIT_MAX, until_twin_has_left(&client, &document, address)).await;
        }
        let serves = OptionFuture::from(address.as_deref().map(until_it_accepts));
        tokio::join!(serves, differ_from_predecessor(&client, &mut document));
        document
    };
    wrapper.run(&args.command, &document, ready).await
}

/// If the same command runs already, the open port is that of its program. A registration would stop that program, while
/// the new one dies because its port is taken.
async fn until_twin_has_left(client: &Client, document: &Value, address: &str) {
    let Some(id) = document["id"].as_str() else { return };
    let (client, mut has_said) = (client.with_timeout(LOOKUP_TIMEOUT), false);
    // The node may have added the path of an agent's card.
    let own_address = document["url"].as_str().and_then(Address::parse);
    while connect(address).await.is_ok() {
        match client.instance(id, Consistency::default(), Federated::No).await {
            Ok(twin) if Address::parse(&twin.url) == own_address && sends_heartbeats(&twin) => {
                if !std::mem::replace(&mut has_said, true) {
                    note(&format!("waiting until the instance {} at {address} has left", printable(id)));
                }
            }
            Err(error) if error.is_transient() => {}
            _ => return,
        }
        sleep(TWIN_PAUSE).await;
    }
}

/// A killed process must be replaced before its lease expires, because that would count as an outage.
fn sends_heartbeats(instance: &Instance) -> bool {
    instance.lease.expires_in_ms > u64::from(instance.ttl_ms) / 2
}

/// A killed process may have left its instance behind. The same content would only renew that lease, so its last status
/// would stay, and the nodes would not check this start.
async fn differ_from_predecessor(client: &Client, document: &mut Value) {
    let Some(id) = document["id"].as_str().filter(|_| document[SIGNATURE].is_null()) else { return };
    let found = client.with_timeout(LOOKUP_TIMEOUT).instance(id, Consistency::default(), Federated::No).await;
    let is_free = found.is_err_and(|error| error.code() == Some("not_found"));
    // The node refuses any other metadata.
    if !is_free && matches!(document["metadata"], Value::Null | Value::Object(_)) {
        document["metadata"][STARTED] = jiff::Timestamp::now().to_string().into();
    }
}

async fn own_url(client: &Client, port: Option<u16>) -> Result<String, Failure> {
    let unknown = |error| Failure::Usage { what: format!("cannot find this machine's address: {error}; give --url") };
    let own = client.own_address().await.map_err(unknown)?;
    let host = Host::Ip(own);
    let url = port.map_or_else(|| format!("process://{host}"), |port| format!("http://{host}:{port}"));
    if own.is_loopback() && port.is_some() {
        note(&format!(
            "{url} is on loopback, like the node, so other machines cannot call it; --url names another address"
        ));
    }
    Ok(url)
}

/// Returns `HOST:PORT`.
fn tcp_address(url: Option<&str>) -> Result<String, String> {
    let url = url.ok_or("give the program's --port or --url, or --no-wait if it has no port")?;
    let shown = printable(url);
    match Address::parse(url) {
        Some(address) if !address.is_usable() => {
            Err(format!("callers cannot connect to {shown}; --port instead of --url finds this machine's address"))
        }
        Some(Address { host, port: Some(port), .. }) => Ok(format!("{host}:{port}")),
        _ => {
            Err(format!("{shown} has no host and port to wait for; write it like http://HOST:PORT, or add --no-wait"))
        }
    }
}

async fn until_it_accepts(address: &str) {
    note(&format!("waiting until {address} accepts connections"));
    let (began, mut reminder) = (Instant::now(), FIRST_REMINDER);
    while let Err(error) = connect(address).await {
        if began.elapsed() >= reminder {
            reminder *= 2;
            note(&format!("still waiting for {address}: {error}; does the program listen at this address and port?"));
        }
        sleep(CONNECT_PAUSE).await;
    }
}

/// Tries all addresses of a name at once, because one of them may hang.
async fn connect(address: &str) -> io::Result<()> {
    let attempts: Vec<_> = lookup_host(address).await?.map(|address| Box::pin(connect_to(address))).collect();
    if attempts.is_empty() {
        return Err(io::Error::other("the name has no address"));
    }
    timeout(CONNECT_TIMEOUT, select_ok(attempts)).await?.map(drop)
}

async fn connect_to(address: SocketAddr) -> io::Result<()> {
    let stream = TcpStream::connect(address).await?;
    // If the kernel happens to choose the closed port as the source, the socket connects to itself.
    if stream.local_addr()? == address {
        // The port must be free for the program at once.
        rustix::net::sockopt::set_socket_linger(&stream, Some(Duration::ZERO))?;
        return Err(io::ErrorKind::ConnectionRefused.into());
    }
    Ok(())
}
