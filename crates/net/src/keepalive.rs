//! Has the kernel notice that the other end of a TCP connection has vanished.

use std::io;
use std::time::Duration;

use rustix::net::sockopt;
use tokio::net::TcpStream;

/// The pause between the kernel's probes of an idle connection.
const PROBE_INTERVAL: Duration = Duration::from_secs(5);

/// The kernel probes the other end once the connection has been idle for `probe_after`, and closes the connection after
/// `silence_max` without an answer.
pub(crate) fn close_if_silent(stream: &TcpStream, probe_after: Duration, silence_max: Duration) -> io::Result<()> {
    sockopt::set_socket_keepalive(stream, true)?;
    sockopt::set_tcp_keepidle(stream, probe_after)?;
    sockopt::set_tcp_keepintvl(stream, PROBE_INTERVAL)?;
    // This also limits retransmissions, which would otherwise go on for about a quarter of an hour.
    #[cfg(target_os = "linux")]
    sockopt::set_tcp_user_timeout(stream, u32::try_from(silence_max.as_millis()).unwrap_or(u32::MAX))?;
    // The number of probes covers only an idle connection. With data in flight, the writer's own timeout must end it.
    #[cfg(not(target_os = "linux"))]
    {
        let probes = silence_max.saturating_sub(probe_after).as_secs().div_ceil(PROBE_INTERVAL.as_secs());
        sockopt::set_tcp_keepcnt(stream, u32::try_from(probes.max(1)).unwrap_or(u32::MAX))?;
    }
    Ok(())
}
