//! The table of cases: what one team tries against another. Beside each refusal, a like request succeeds.

use futures_util::future::LocalBoxFuture;
use rollcall_signature::{SigningKey, statement};
use serde_json::{Value, json};

use super::Expected::{Accepted, Refused};
use super::writers::{CONSUL, CONSUL_ORDER, EUREKA, EUREKA_ORDER, Instance, NATIVE};
use super::{Expected, Trial};
use crate::auth::id_of;

type Run = for<'t> fn(&'t Trial<'t>) -> LocalBoxFuture<'t, ()>;

/// The name of each case, and the only protocol that has its operations, if not all have them.
pub(super) const CASES: &[(&str, Option<&str>, Run)] = &[
    ("no-scope", None, |trial| Box::pin(no_scope(trial))),
    ("names", None, |trial| Box::pin(names(trial))),
    ("changes", None, |trial| Box::pin(changes(trial))),
    ("vips", None, |trial| Box::pin(vips(trial))),
    ("capabilities", None, |trial| Box::pin(capabilities(trial))),
    ("orders", None, |trial| Box::pin(orders(trial))),
    ("owner-keys", None, |trial| Box::pin(owner_keys(trial))),
    ("definitions", Some("soorma"), |trial| Box::pin(definitions(trial))),
    ("tokens", Some("native"), |trial| Box::pin(tokens(trial))),
];

async fn no_scope(trial: &Trial<'_>) {
    trial.register(&trial.team("payments").await, &trial.instance("payments", 1), Accepted).await;
    let expected = Expected::refused_if(trial.is_strict);
    trial.register(&trial.token(json!({"services": ["*"]})).await, &trial.instance("payments", 2), Accepted).await;
    trial.register(&trial.jwt(), &trial.instance("payments", 3), expected).await;
    let signed = signed(&Instance { owner: Some("new"), ..trial.instance("payments", 4) });
    trial.ask(&trial.jwt(), NATIVE.register.route, "", signed, expected).await;
    trial.register(&trial.token(json!({"role": "operator"})).await, &trial.instance("payments", 5), Accepted).await;
}

async fn names(trial: &Trial<'_>) {
    trial.register(&trial.team("pay-ments").await, &trial.instance("pay-ments", 1), Accepted).await;
    let token = trial.token(json!({"exact_services": ["pay", "pay_ments", "Pay-Ments", "pay_outs"]})).await;
    for (name, expected) in [
        ("pay", Accepted),
        ("payments", Refused),
        ("pay-ments", Refused),
        // DNS has one name for these and the other team's service.
        ("pay_ments", Refused),
        ("Pay-Ments", Refused),
        ("pay_outs", Accepted),
    ] {
        trial.register(&token, &trial.instance(name, 2), expected).await;
    }
}

async fn changes(trial: &Trial<'_>) {
    let (team, exact) = (trial.team("payments").await, trial.team("pay").await);
    let prefix = trial.token(json!({"services": ["pay"]})).await;
    // Soorma has a route of its own for this id.
    let new = Instance { id: "discover".to_owned(), ..trial.instance("payments", 1) };
    for change in trial.writer.changes.iter().chain([&trial.writer.remove]) {
        if trial.registry().await.is_empty() {
            trial.register(&team, &new, Accepted).await;
        }
        let (instance, before) = (trial.registered(&new).await, trial.registry().await);
        trial.send(&exact, change, &instance, Expected::refused_if(!change.is_for_many)).await;
        trial.check(trial.registry().await == before, format_args!("{} reaches another team", change.route));
        trial.send(&prefix, change, &instance, Accepted).await;
        if change.is_for_many {
            trial.check(trial.registry().await != before, format_args!("{} has no effect", change.route));
        }
    }
    trial.check(trial.registry().await.is_empty(), "the instance is not removed");
}

async fn vips(trial: &Trial<'_>) {
    let cart = trial.token(json!({"services": ["cart"]})).await;
    let with_vip = |vip| Instance { vip: Some(vip), ..trial.instance("cart", 1) };
    for vip in ["payments", "PAYMENTS"] {
        trial.register(&cart, &with_vip(vip), Expected::refused_if(trial.writer.has_vips)).await;
    }
    let listed = trial.ask(&cart, "GET /eureka/vips/payments", "", Value::Null, Accepted).await;
    trial.check(!listed.to_string().contains("CART"), "the other team's VIP lists the instance");
    trial.register(&cart, &with_vip("cart-web"), Accepted).await;
}

async fn capabilities(trial: &Trial<'_>) {
    trial.register(&trial.team("payments").await, &trial.instance("payments", 1), Accepted).await;
    let limited = trial.token(json!({"exact_services": ["cart"], "capabilities": ["checkout", "basket.*"]})).await;
    let unlimited = trial.team("cart").await;
    for (token, capability, expected) in [
        (&limited, "charge", Refused),
        (&limited, "checkout-2", Refused),
        (&limited, "checkout", Accepted),
        (&limited, "basket.add", Accepted),
        // DNS finds services and capabilities by the same name.
        (&unlimited, "payments", Expected::refused_if(trial.is_strict)),
        (&unlimited, "charge", Expected::refused_if(trial.is_strict)),
    ] {
        trial
            .register(token, &Instance { capability: Some(capability), ..trial.instance("cart", 1) }, expected)
            .await;
    }
}

async fn orders(trial: &Trial<'_>) {
    let (payments, cart) = (trial.team("payments").await, trial.team("cart").await);
    let is_in_maintenance = async || trial.instances().await.iter().any(|found| found["status"] == "maintenance");
    let new = trial.instance("payments", 5);
    trial.register(&payments, &new, Accepted).await;
    for (writer, order) in [(CONSUL, CONSUL_ORDER), (EUREKA, EUREKA_ORDER)] {
        let instance = trial.registered(&new).await;
        trial.send(&payments, &trial.writer.remove, &instance, Accepted).await;
        let same_id = Instance { name: "cart".to_owned(), ..instance };
        trial.send(&cart, &writer.register, &same_id, Accepted).await;
        trial.send(&cart, &order, &same_id, Accepted).await;
        trial.check(is_in_maintenance().await, format_args!("{} has no effect", order.route));
        trial.send(&cart, &writer.remove, &same_id, Accepted).await;
        trial.register(&payments, &new, Accepted).await;
        trial.check(!is_in_maintenance().await, format_args!("{} passes to another service", order.route));
    }
}

/// A native registration, signed with a new key.
fn signed(instance: &Instance) -> Value {
    let mut body = (NATIVE.register.body)(instance);
    let members = body.as_object_mut().expect("an object");
    statement::sign_registration(members, &SigningKey::generate()).expect("a canonical text");
    body
}

async fn owner_keys(trial: &Trial<'_>) {
    let (payments, cart) = (trial.team("payments").await, trial.team("cart").await);
    let unsigned = Instance { owner: Some("billing"), ..trial.instance("payments", 1) };
    trial.register(&payments, &unsigned, Accepted).await;
    for (owner, number, expected) in
        [("billing", 1, Expected::refused_if(trial.writer.has_owners)), ("shop", 2, Accepted)]
    {
        let body = signed(&Instance { owner: Some(owner), ..trial.instance("cart", number) });
        trial.ask(&cart, NATIVE.register.route, "", body, expected).await;
    }
    trial.register(&payments, &unsigned, Accepted).await;
    trial.send(&payments, &trial.writer.remove, &trial.registered(&unsigned).await, Accepted).await;
}

async fn definitions(trial: &Trial<'_>) {
    const COMPATIBILITY: &str = "PUT /v1/schemas/{id}/compatibility";
    let (payments, cart) = (trial.team("payments").await, trial.team("cart").await);
    let (operator, unscoped) = (trial.token(json!({"role": "operator"})).await, trial.jwt());
    let event = |name: &str, text: &str| {
        json!({"event": {"eventName": name,
            "topic": "action-requests", "description": text}})
    };
    let schema = |name: &str, version: &str| {
        json!({"schema": {"schemaName": name,
            "version": version, "jsonSchema": {"type": "object"}}})
    };
    let mode = |mode: &str| json!({"compatibility": mode});
    for (token, route, id, body, expected) in [
        (&payments, "POST /v1/events", "", event("payments.done", "first"), Accepted),
        (&payments, "POST /v1/schemas", "", schema("receipt", "1"), Accepted),
        // A consumer defines the events that it reads.
        (&cart, "POST /v1/events", "", event("payments.done", "first"), Accepted),
        (&cart, "POST /v1/schemas", "", schema("basket", "1"), Accepted),
        (&operator, COMPATIBILITY, "basket", mode("backward"), Accepted),
        (&cart, COMPATIBILITY, "basket", mode("none"), Refused),
        (&cart, "POST /v1/schemas", "", schema("basket", "2"), Accepted),
        (&unscoped, "POST /v1/events", "", event("other", "first"), Expected::refused_if(trial.is_strict)),
    ] {
        trial.ask(token, route, id, body, expected).await;
    }
    for (route, id, body) in [
        ("POST /v1/events", "", event("payments.done", "second")),
        ("DELETE /v1/events/{id}", "payments.done", Value::Null),
        ("POST /v1/schemas", "", schema("receipt", "2")),
        (COMPATIBILITY, "receipt", mode("backward")),
        ("DELETE /v1/schemas/{id}/versions/{version}", "receipt", Value::Null),
    ] {
        trial.ask(&cart, route, id, body.clone(), Refused).await;
        trial.ask(&payments, route, id, body, Accepted).await;
    }
}

async fn tokens(trial: &Trial<'_>) {
    let of_tenant = trial.token(json!({"role": "admin"})).await;
    let of_cart = trial.token(json!({"role": "admin", "exact_services": ["cart"]})).await;
    for (token, expected) in
        [(&of_tenant, Refused), (&trial.team("payments").await, Refused), (&trial.team("cart").await, Accepted)]
    {
        trial.ask(&of_cart, "POST /api/tokens/{id}/rotate", id_of(token), json!({}), expected).await;
        trial.ask(&of_cart, "DELETE /api/tokens/{id}", id_of(token), Value::Null, expected).await;
    }
    for (scope, expected) in [("services", Refused), ("exact_services", Accepted)] {
        let body = json!({"role": "agent", "tenant": trial.tenant, scope: ["cart"]});
        trial.ask(&of_cart, "POST /api/tokens", "", body, expected).await;
    }
    trial.ask(&of_cart, "PUT /api/access", "", json!({"mode": "open"}), Refused).await;

    // As documented, a token outlives its creator.
    let creator = trial.token(json!({"role": "admin", "ttl_ms": 600_000})).await;
    let made =
        trial.ask(&creator, "POST /api/tokens", "", json!({"role": "admin", "tenant": trial.tenant}), Accepted).await;
    trial.ask(&of_tenant, "DELETE /api/tokens/{id}", id_of(&creator), Value::Null, Accepted).await;
    trial.ask(made["token"].as_str().unwrap_or_default(), "GET /api/tokens", "", Value::Null, Accepted).await;
}
