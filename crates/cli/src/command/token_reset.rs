//! `rollcall token reset`: asks a node for a new administrator's token by a file in its data directory.

use std::fs::{self, OpenOptions};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::time::Duration;

use rollcall_server::{ADMIN_TOKEN, RESET_REQUEST};
use serde_json::json;
use tokio::time::Instant;

use super::config;
use crate::args::{Global, TokenReset};
use crate::failure::Failure;
use crate::output;

const TIMEOUT_DEFAULT: Duration = Duration::from_secs(30);

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Creates the request in the node's directory, and waits until the node has removed it. Only the directory's owner can do
/// this, so it needs no token.
pub(super) async fn run(global: &Global, args: &TokenReset) -> Result<(), Failure> {
    let (dir, _) = config::locate(&args.node)?;
    let wait = global.timeout.unwrap_or(TIMEOUT_DEFAULT);
    let request = dir.join(RESET_REQUEST);
    let answered = {
        let failed = |source| Failure::TokenReset { path: dir.clone(), source };
        match OpenOptions::new().write(true).create_new(true).mode(0o600).open(&request) {
            Ok(_) => {}
            // An earlier command left its request there.
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            Err(error) => return Err(failed(error)),
        }
        let until = Instant::now() + wait;
        loop {
            if !request.try_exists().map_err(failed)? {
                break true;
            }
            if Instant::now() >= until {
                break false;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    if !answered {
        // A node that starts later must not find the request.
        let _ = fs::remove_file(&request);
        return Err(Failure::TokenResetUnanswered { path: dir.clone(), timeout_ms: wait.as_millis() });
    }
    let token =
        take_token(&dir.join(ADMIN_TOKEN)).map_err(|source| Failure::TokenReset { path: dir.clone(), source })?;
    output::note(
        "note: all tokens that administer all tenants were revoked; this is the new one, and it is shown only once",
    );
    output::note(
        "note: after `cluster init`, put it into /etc/rollcall/first.token on each machine, into each first.token in \
         that command's directory, and as `token` into its client.toml and your copies of that",
    );
    output::show(global.output, &json!({ "token": token }), |_| format!("{token}\n"))
}

fn take_token(path: &Path) -> io::Result<String> {
    let token = rollcall_text_file::read(path)?;
    fs::remove_file(path)?;
    Ok(token)
}
