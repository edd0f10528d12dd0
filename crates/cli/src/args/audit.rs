//! `rollcall audit`.

use std::path::PathBuf;

use clap::Args;
use jiff::{SignedDuration, Timestamp};
use rollcall_bench::args::parse_positive_duration;

/// A record must match every filter that is given.
#[derive(Args, Debug)]
pub(crate) struct Audit {
    /// Audit log that a node wrote (setting `audit_file`); `-` reads standard input
    #[arg(value_name = "FILE")]
    pub(crate) file: PathBuf,
    /// Action: `register`, `deregister`, `update`, `token.create` …; `token` matches all actions on tokens. Repeat it or
    /// separate several by commas
    #[arg(long = "action", value_name = "ACTION", value_delimiter = ',')]
    pub(crate) actions: Vec<String>,
    /// Id of the changed instance, token, member or definition
    #[arg(long)]
    pub(crate) id: Option<String>,
    /// Caller that made the change: `token:ID`, `jwt:SUBJECT`, `oidc:ISSUER:SUBJECT` or `cert:NAME`
    #[arg(long)]
    pub(crate) principal: Option<String>,
    /// Earliest time: a date such as 2026-11-26T14:03:11Z, or an age such as `2h`
    #[arg(long, value_name = "TIME", value_parser = parse_since)]
    pub(crate) since: Option<Timestamp>,
}

fn parse_since(text: &str) -> Result<Timestamp, String> {
    if let Ok(time) = text.parse() {
        return Ok(time);
    }
    let wrong = || "expected a time such as 2026-11-26T14:03:11Z, or an age such as `2h`".to_owned();
    let ago = parse_positive_duration(text).map_err(|_| wrong())?;
    let ago = SignedDuration::try_from(ago).map_err(|_| wrong())?;
    Timestamp::now().checked_sub(ago).map_err(|_| wrong())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn since_is_a_time_or_an_age() {
        assert_eq!(parse_since("2026-11-26T14:03:11Z").unwrap().to_string(), "2026-11-26T14:03:11Z");
        assert!(parse_since("2h").unwrap() < Timestamp::now());
        for text in ["", "yesterday", "-2h", "2026-11-26", "99999999999d"] {
            assert!(parse_since(text).is_err(), "{text}");
        }
    }
}
