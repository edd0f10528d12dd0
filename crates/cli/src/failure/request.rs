//! What the user can do next if a request has failed.

use rollcall_client::{Error as ClientError, SearchError, TlsTrouble};

use super::NO_NODE;

fn tls_next_step(trouble: TlsTrouble) -> Option<&'static str> {
    Some(match trouble {
        TlsTrouble::NotTls => {
            "the port speaks no TLS: is it the client port, and does the node have tls_cert and tls_key?"
        }
        TlsTrouble::NotHttp => {
            "the port refuses HTTP, as the peer port of a node does: name the client port, which the setting `listen` has"
        }
        TlsTrouble::UnknownAuthority => {
            "name the authority of its certificate: after `cluster init` or `tls init` that is client-ca.pem, not \
             peer-ca.pem; check which file --ca, ROLLCALL_CA or the client configuration names"
        }
        TlsTrouble::WrongName => {
            "use a name that is in the node's certificate, or give the node a certificate for this name"
        }
        TlsTrouble::Expired => "renew the node's certificate, and check both clocks",
        TlsTrouble::ClientCertificate => {
            "use --client-cert and --client-key, with a certificate of the node's tls_client_ca"
        }
        _ => return None,
    })
}

/// Whether the node lacks a route or a parameter that this program uses.
fn is_unknown_to_node(error: &ClientError) -> bool {
    let ClientError::Refused { problem, .. } = error else { return false };
    problem.code == "no_such_route" || problem.errors.iter().any(|fault| fault.message == "unknown parameter")
}

pub(super) fn client_next_step(error: &ClientError) -> Option<String> {
    if let Some(step) = error.tls_trouble().and_then(tls_next_step) {
        return Some(step.to_owned());
    }
    let step = match error {
        ClientError::Unreachable { .. } => NO_NODE,
        ClientError::Search { source: SearchError::NoNode { .. } } => {
            "nodes announce themselves with the setting `mdns`; name others with --endpoint or ROLLCALL_ENDPOINTS"
        }
        ClientError::Timeout { .. } => "ask another node with --endpoint, or wait longer with --timeout",
        ClientError::Refused { problem, .. } => match problem.code.as_str() {
            // The node is not a member yet, so it has no cluster status.
            "not_ready" if problem.errors.iter().any(|check| check.field == "member") => {
                "ask a member with --endpoint; `rollcall cluster doctor` says what each node waits for"
            }
            "no_leader" | "not_ready" => "see `rollcall cluster status` for the members that are missing",
            // With another status, a proxy probably answers in place of the right port.
            "not_a_rollcall_answer" if matches!(problem.status, 400 | 404 | 405) => {
                "name the client port of a node with --endpoint: the setting `listen` has it"
            }
            "not_found"
                if ["Service not found", "no such instance"].iter().any(|it| problem.detail.starts_with(it)) =>
            {
                "`rollcall discover --name NAME` lists the ids of a service, and `rollcall get ID` says why one is gone"
            }
            "nobody_fits" => {
                "`rollcall discover` lists instances, also with --status offline; `rollcall get ID` says why one is down"
            }
            "lease_not_found" => "register the instance again; `rollcall get ID` says what became of it",
            // Without an administrator, `token create` cannot help.
            _ if problem.status == 401 && problem.detail.contains("token reset") => {
                "run `rollcall token reset` on the machine of a node, and use the token that it prints"
            }
            "token_missing" => {
                "use --token-file, --token or ROLLCALL_TOKEN; the token of a client configuration is only for the \
                 endpoints that it names"
            }
            "token_invalid" | "token_expired" | "token_revoked" => {
                "use another token; an administrator can create one by `rollcall token create`"
            }
            "signature_required" => "sign with the owner's key, by --sign-key",
            "owner_key_mismatch" => {
                "sign with the owner's key, or ask an operator to replace it: `rollcall owner-key replace`"
            }
            "tls_required" => "use https:// instead of http://, and name the authority with --ca or ROLLCALL_CA",
            "too_many_watchers" => "name another node with --endpoint, or try again later",
            "last_administrator" => {
                "create one first, by `rollcall token create --role admin --tenant '*'`, or add --force"
            }
            "last_instances" => "nothing was changed; if callers can do without these services, add --force",
            _ if is_unknown_to_node(error) => {
                "this node is too old for that; `rollcall cluster upgrade` says which nodes to replace"
            }
            "cursor_expired" => "start again without --cursor",
            _ => return None,
        },
        _ => return None,
    };
    Some(step.to_owned())
}
