//! `rollcall started`: tries a startup port, for platforms that can only run a command.

use std::net::SocketAddr;
use std::time::Duration;

use rollcall_client::StartupPort;
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};

use crate::args::Global;
use crate::failure::Failure;

const PAUSE: Duration = Duration::from_millis(100);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) async fn run(global: &Global, port: &StartupPort) -> Result<(), Failure> {
    let (began, addresses) = (Instant::now(), port.local_addresses().collect::<Vec<SocketAddr>>());
    while !matches!(timeout(CONNECT_TIMEOUT, TcpStream::connect(addresses.as_slice())).await, Ok(Ok(_))) {
        if began.elapsed() >= global.timeout.unwrap_or_default() {
            return Err(Failure::NotStarted { port: addresses[0].port() });
        }
        sleep(PAUSE).await;
    }
    Ok(())
}
