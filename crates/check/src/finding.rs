//! The results of checks. They contain only numbers and fixed texts, never text from the checked server.
//! Nodes send them to each other as JSON.

use std::fmt;

use rollcall_api::CheckPart;
use rollcall_registry::Verdict;
use serde::{Deserialize, Serialize};

use crate::addresses::BlockedAddress;

/// If the instance gives no health answer, a score above this is healthy.
const HEALTHY_ABOVE: f64 = 0.7;

/// Up to this time, an answer gets the full score.
const FAST_MS: f64 = 500.0;
/// From this time on, an answer gets no score.
const SLOW_MS: f64 = 5_000.0;

/// Why a check could not run. It says nothing about the instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Obstacle {
    /// A name server says that the name has no address.
    Unresolved,
    /// No name server answered, and this node remembers no address.
    NoNameServer,
    Refused(#[serde(skip, default = "refused_elsewhere")] BlockedAddress),
    /// The check has headers of a client, and `check_allow` does not name the address.
    NotNamed,
    /// This node's network or system has no route to the address.
    NoRoute,
    /// This node lacked file descriptors, memory or processor time. Another attempt may well succeed.
    Exhausted,
    /// The file `check_ca` could not be read.
    UnreadableCa,
    /// No known authority issued the certificate.
    Untrusted,
    /// The server asks for a client certificate.
    NeedsCertificate,
}

fn refused_elsewhere() -> BlockedAddress {
    BlockedAddress("the check_allow of another node does not allow the address")
}

impl Obstacle {
    /// Whether the check has no result, and its instance keeps its status. Other obstacles can become a verdict.
    pub fn is_inconclusive(self) -> bool {
        matches!(self, Self::Exhausted | Self::NoNameServer)
    }

    /// The obstacle as the registry stores it.
    pub fn verdict(self) -> Verdict {
        match self {
            // The client that registered a name must not learn its internal address.
            Self::Unresolved | Self::NoNameServer | Self::Refused(_) | Self::NotNamed => Verdict::NoAddress,
            Self::NoRoute | Self::Exhausted => Verdict::NoRoute,
            Self::UnreadableCa | Self::Untrusted => Verdict::NoAuthority,
            Self::NeedsCertificate => Verdict::NoCertificate,
        }
    }

    /// For the node's log.
    pub fn reason(self) -> &'static str {
        match self {
            Self::Unresolved => "the name does not resolve",
            Self::NoNameServer => "no name server answers",
            Self::Refused(BlockedAddress(kind)) => kind,
            Self::NotNamed => "headers go only to addresses that check_allow names",
            Self::NoRoute => "no route",
            Self::Exhausted => "the node is out of file descriptors, memory or processor time",
            Self::UnreadableCa => "cannot read check_ca",
            Self::Untrusted => "unknown authority",
            Self::NeedsCertificate => "the server asks for a client certificate",
        }
    }
}

/// For users: what the nodes lack, and which setting supplies it. None if the verdict is not an obstacle.
pub fn explain(verdict: Verdict) -> Option<&'static str> {
    match verdict {
        Verdict::Healthy | Verdict::Degraded | Verdict::Error => None,
        Verdict::NoAddress => Some(
            "the nodes know no address of the url that they may connect to; the setting check_allow can allow private \
             networks",
        ),
        Verdict::NoRoute => Some("the network of the nodes has no route to the url"),
        Verdict::NoAuthority => {
            Some("the nodes do not know the authority of the url's certificate; the setting check_ca can name it")
        }
        Verdict::NoCertificate => {
            Some("the url asks for a client certificate, and the nodes have none; a check of type tcp needs none")
        }
    }
}

/// What is wrong with an instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Fault {
    NotListening,
    Unreachable,
    TimedOut {
        timeout_ms: u32,
    },
    /// Every client would reject the certificate.
    Certificate,
    /// The server ended the handshake.
    Tls,
    /// The connection ended before a complete answer.
    NoAnswer,
    /// The server answered in another protocol.
    OtherProtocol,
    HttpCode(u16),
    Redirects,
    /// Only for documents.
    TooLarge,
    Unusable,
    RpcError(i32),
    /// This and the next two say why the change of a source was not registered.
    OverQuota,
    NotAllowed,
    NewUrlUnreachable,
    GrpcStatus(u32),
    NotServing,
    /// A required check met this obstacle.
    Blocked(Verdict),
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotListening => f.write_str("connection refused"),
            Self::Unreachable => f.write_str("not reachable"),
            Self::TimedOut { timeout_ms } => write!(f, "no answer within {timeout_ms} ms"),
            Self::Certificate | Self::Tls => f.write_str("no secure connection"),
            Self::NoAnswer | Self::OtherProtocol => f.write_str("no valid answer"),
            Self::HttpCode(code) => write!(f, "HTTP code {code}"),
            Self::Redirects => f.write_str("too many redirects"),
            Self::TooLarge => f.write_str("the document is too large"),
            Self::Unusable => f.write_str("the answer has no valid card or list of tools"),
            Self::RpcError(code) => write!(f, "JSON-RPC error {code}"),
            Self::OverQuota => f.write_str("the agent has changed, but the tenant's quota has no room for that"),
            Self::NotAllowed => f.write_str("the agent has changed, but its registrant may not register that"),
            Self::NewUrlUnreachable => f.write_str("the card has changed, but the nodes cannot connect to its URL"),
            Self::GrpcStatus(status) => write!(f, "gRPC status {status}"),
            Self::NotServing => f.write_str("not serving"),
            Self::Blocked(verdict) => f.write_str(explain(*verdict).unwrap_or_default()),
        }
    }
}

impl std::error::Error for Fault {}

/// Why a check got no answer. Only a fault counts against the instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failure {
    Fault(Fault),
    Obstacle(Obstacle),
}

impl From<Fault> for Failure {
    fn from(fault: Fault) -> Self {
        Self::Fault(fault)
    }
}

impl From<Obstacle> for Failure {
    fn from(obstacle: Obstacle) -> Self {
        Self::Obstacle(obstacle)
    }
}

pub(crate) fn separate_obstacle<T>(response: Result<T, Failure>) -> Result<Result<T, Fault>, Obstacle> {
    match response {
        Ok(answer) => Ok(Ok(answer)),
        Err(Failure::Fault(fault)) => Ok(Err(fault)),
        Err(Failure::Obstacle(obstacle)) => Err(obstacle),
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PartKind {
    Connectivity,
    Endpoint,
    Serving,
    ResponseTime,
}

impl PartKind {
    pub fn name(self) -> &'static str {
        match self {
            Self::Connectivity => "connectivity",
            Self::Endpoint => "endpoint",
            Self::Serving => "serving",
            Self::ResponseTime => "response_time",
        }
    }

    /// Whether the instance reports its own health in this part.
    fn is_health_answer(self) -> bool {
        matches!(self, Self::Endpoint | Self::Serving)
    }
}

/// A part of a check, and whether the instance passed it.
type Tried = (PartKind, Result<(), Fault>);

/// The result of one check. Small, because a node keeps very many.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct Finding {
    pub result: Verdict,
    pub response_ms: Option<u32>,
    tried: [Option<Tried>; 2],
    /// No name server has confirmed the address.
    #[serde(default)]
    pub is_at_remembered_address: bool,
}

impl Finding {
    /// Judges an attempt, by the one rule for all checks. `tried` has its one or two parts. `response_ms` is None if
    /// there was no answer.
    pub fn new(tried: &[Tried], response_ms: Option<u32>) -> Self {
        let tried = [tried.first().copied(), tried.get(1).copied()];
        let mut finding = Self { result: Verdict::Healthy, response_ms, tried, is_at_remembered_address: false };
        let has_health_answer = finding.tried().any(|(part, _)| part.is_health_answer());
        let first_fault = finding.faults().next();
        finding.result = match first_fault {
            // The server runs, but has too much to do.
            Some((PartKind::Endpoint, Fault::HttpCode(429))) => Verdict::Degraded,
            Some(_) => Verdict::Error,
            None if has_health_answer || finding.score() > HEALTHY_ABOVE => Verdict::Healthy,
            None => Verdict::Degraded,
        };
        finding
    }

    fn tried(&self) -> impl Iterator<Item = Tried> {
        self.tried.iter().flatten().copied()
    }

    pub fn faults(&self) -> impl Iterator<Item = (PartKind, Fault)> {
        self.tried().filter_map(|(part, outcome)| Some((part, outcome.err()?)))
    }

    pub fn fault(&self) -> Option<Fault> {
        self.faults().next().map(|(_, fault)| fault)
    }

    /// The score of each part. The response time is one too.
    fn scores(&self) -> impl Iterator<Item = (PartKind, f64)> {
        let tried = self.tried().map(|(part, outcome)| (part, if outcome.is_ok() { 1.0 } else { 0.0 }));
        tried.chain([(PartKind::ResponseTime, self.response_ms.map_or(0.0, speed_score))])
    }

    /// The mean of all scores.
    pub fn score(&self) -> f64 {
        self.scores().map(|(_, score)| score).sum::<f64>() / self.scores().count() as f64
    }

    /// Whether the server closed the connection without an answer.
    pub(crate) fn is_cut_off(&self) -> bool {
        self.faults().any(|(_, fault)| matches!(fault, Fault::Tls | Fault::NoAnswer))
    }

    pub fn parts(&self) -> impl Iterator<Item = CheckPart> {
        self.scores().map(|(part, score)| CheckPart { part: part.name().to_owned(), score: round_score(score) })
    }

    pub fn issues(&self) -> Vec<String> {
        let issues = self.faults().map(|(part, fault)| format!("{}: {fault}", part.name()));
        let slow = self.response_ms.filter(|ms| speed_score(*ms) <= HEALTHY_ABOVE);
        let slow = slow.map(|ms| format!("{}: {ms} ms", PartKind::ResponseTime.name()));
        issues.chain(slow).collect()
    }
}

/// What one attempt has found, or why it could not run.
pub type Found = Result<Finding, Obstacle>;

/// How much one attempt says about the instance, the least first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Evidence {
    Nothing,
    /// This node does not know where the instance is. That is no result, and does not stop that of another node.
    NoNameServer,
    /// This node cannot make the check.
    Obstacle,
    Silence,
    /// No silence, but the cause may still be this node's firewall, network or clock.
    Failure,
    Answer,
}

impl Evidence {
    pub(crate) fn of(found: &Found) -> Self {
        let finding = match found {
            Ok(finding) => finding,
            Err(Obstacle::Exhausted) => return Self::Nothing,
            Err(Obstacle::NoNameServer) => return Self::NoNameServer,
            Err(_) => return Self::Obstacle,
        };
        let Some(fault) = finding.fault() else {
            // Without a fault, only a slow answer is not healthy.
            return if finding.result == Verdict::Healthy { Self::Answer } else { Self::Failure };
        };
        match fault {
            Fault::Blocked(_) => Self::Obstacle,
            Fault::Unreachable | Fault::TimedOut { .. } => Self::Silence,
            Fault::NotListening | Fault::Certificate | Fault::Tls | Fault::NoAnswer | Fault::NewUrlUnreachable => {
                Self::Failure
            }
            // The address may be that of another server by now.
            _ if finding.is_at_remembered_address => Self::Failure,
            Fault::OtherProtocol
            | Fault::HttpCode(_)
            | Fault::Redirects
            | Fault::TooLarge
            | Fault::Unusable
            | Fault::RpcError(_)
            | Fault::OverQuota
            | Fault::NotAllowed
            | Fault::GrpcStatus(_)
            | Fault::NotServing => Self::Answer,
        }
    }
}

pub fn round_score(score: f64) -> f64 {
    (score * 1e3).round() / 1e3
}

/// 1 for a fast answer, falling to 0 for a slow one.
fn speed_score(ms: u32) -> f64 {
    ((SLOW_MS - f64::from(ms)) / (SLOW_MS - FAST_MS)).clamp(0.0, 1.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn score(tried: &[Result<(), Fault>], response_ms: Option<u32>) -> (f64, Verdict) {
        let parts = [PartKind::Connectivity, PartKind::Endpoint];
        let tried: Vec<_> = parts.into_iter().zip(tried.iter().copied()).collect();
        let finding = Finding::new(&tried, response_ms);
        (round_score(finding.score()), finding.result)
    }

    #[test]
    fn score_decides_without_a_health_answer() {
        let bad = Err(Fault::HttpCode(500));
        assert_eq!(score(&[Ok(())], Some(500)), (1.0, Verdict::Healthy));
        assert_eq!(score(&[bad], Some(3)), (0.5, Verdict::Error));
        assert_eq!(score(&[Ok(())], Some(3_199)).1, Verdict::Healthy);
        assert_eq!(score(&[Ok(())], Some(3_200)), (0.7, Verdict::Degraded));
        assert_eq!(speed_score(60_000), 0.0);
    }

    #[test]
    fn health_answer_overrides_score() {
        let bad = Err(Fault::HttpCode(500));
        assert_eq!(score(&[Ok(()), Ok(())], Some(3)), (1.0, Verdict::Healthy));
        assert_eq!(score(&[Ok(()), Ok(())], Some(9_000)), (0.667, Verdict::Healthy), "it is slow, but in time");
        assert_eq!(score(&[Ok(()), bad], Some(3)), (0.667, Verdict::Error));
        assert_eq!(score(&[Ok(()), Err(Fault::HttpCode(429))], Some(3)), (0.667, Verdict::Degraded));
        assert_eq!(score(&[bad, bad], None), (0.0, Verdict::Error));
    }

    #[test]
    fn obstacles_are_explained_without_internal_addresses() {
        let (refused, unresolved) = (Obstacle::Refused(BlockedAddress("loopback")), Obstacle::Unresolved);
        assert_eq!(refused.verdict(), unresolved.verdict());
        assert_eq!(refused.reason(), "loopback");
        for verdict in Verdict::ALL {
            assert_eq!(explain(*verdict).is_some(), verdict.is_obstacle(), "{verdict}");
        }
    }

    #[test]
    fn issues_name_part_and_fault() {
        let tried = [(PartKind::Connectivity, Ok(())), (PartKind::Endpoint, Err(Fault::HttpCode(503)))];
        assert_eq!(Finding::new(&tried, Some(4_000)).issues(), ["endpoint: HTTP code 503", "response_time: 4000 ms"]);
    }
}
