//! The network layer of a node: listeners, TLS, transport between nodes, and rules for outgoing connections.
//!
//! This crate carries bytes. It knows no route, no JSON and no token.
//! [`listener`] passes the requests of clients to a handler from the caller, and [`peer`] passes those of other nodes
//! to the replica.
//!
//! - [`files`] and [`limits`] bound connections and headers, in number, size and time.
//! - A client or peer that stops reading loses its connection.
//! - Client port and peer port have separate certificate authorities. A client's certificate never admits it to the
//!   peer port.
//!
//! | module | what it does |
//! |---|---|
//! | [`files`] | divides the files that the process may open |
//! | [`limits`] | bounds on connections, with the reason for each number |
//! | [`tls`] | certificates of both ports, their reload, and handshakes |
//! | [`listener`] | accepts connections and serves HTTP/1.1 and HTTP/2 on them |
//! | [`connections`] | limits the connections of listeners, and decides which one yields |
//! | [`client_stream`] | lets a watch feed write to a connection without waking its HTTP task |
//! | [`port`] | binds further ports, for protocols such as DNS |
//! | [`peer`] | requests and snapshots between nodes, over connections that are kept open |
//! | [`outbound`] | makes HTTP clients for the services that an operator configures |
//! | [`log_limit`] | limits log lines that outsiders can cause |

pub mod address;
mod authority;
mod bodies;
pub mod client_stream;
pub mod connections;
pub mod files;
#[cfg(any(test, fuzzing))]
pub mod fuzz;
mod http1;
mod http2;
mod keepalive;
pub mod limits;
pub mod listener;
pub mod log_limit;
pub mod outbound;
pub mod peer;
pub mod port;
pub mod tls;
mod warning;

pub use warning::Warning;
