//! Applies one binding rule to the claims of a caller.
//!
//! A claim never widens a rule: its text does not become a wildcard or the tenant `*`, and a claim without a value does
//! not leave the scopes empty, which would mean no limit.

use rollcall_net::tls::ClientCertificate;
use rollcall_registry::access::{SCOPE_CAPABILITIES_MAX, SCOPE_SERVICE_BYTES_MAX, SCOPE_SERVICES_MAX};
use rollcall_registry::binding::{BindingRule, IdentitySource};
use rollcall_registry::ids::check_name;
use rollcall_registry::{Names, Reach, Scopes, TenantId};

use super::claims::{Claims, check_claim};
use super::pattern::{Part, Pattern};

/// A rule whose texts are parsed.
pub(super) struct Rule {
    pub(super) stored: BindingRule,
    matches: Vec<(String, Pattern)>,
    tenant: Pattern,
    services: Vec<Pattern>,
    capabilities: Vec<Pattern>,
    /// An earlier release may have stored such a rule. It still takes its callers, and refuses them. Otherwise they
    /// would get the rights of a later rule, or of the `jwt_*` settings.
    missing_condition: Option<&'static str>,
}

/// Why a rule gives a caller no rights.
pub(super) enum Miss {
    /// The rule is for other callers, and a later one may apply.
    Other(String),
    /// The rule is for this caller, but a claim is no valid name, or the rule has no condition.
    Unusable(String),
}

/// Names each faulty field of a rule with its fault.
pub fn rule_faults(rule: &BindingRule) -> Vec<(&'static str, String)> {
    match Rule::parse(rule) {
        Ok(rule) => Vec::from_iter(rule.missing_condition.map(|fault| ("match", fault.to_owned()))),
        Err(faults) => faults,
    }
}

/// Commands must also judge the rules of a cluster that runs an earlier release, so the API's type has the definition.
pub(super) fn missing_condition(stored: &BindingRule) -> Option<&'static str> {
    let mut rule = rollcall_api::BindingRule::default();
    rule.certificate = stored.source == IdentitySource::Certificate;
    rule.audience_claim = stored.audience_claim().map(str::to_owned);
    rule.matches = stored.matches.iter().cloned().collect();
    rule.tenant.clone_from(&stored.tenant);
    rule.missing_condition()
}

impl Rule {
    pub(super) fn parse(stored: &BindingRule) -> Result<Self, Vec<(&'static str, String)>> {
        let mut faults = Vec::new();
        if let Some(Err(fault)) = stored.audience_claim().map(check_claim) {
            faults.push(("audience_claim", fault));
        }
        let mut matches = Vec::new();
        let mut captured: Vec<String> = Vec::new();
        for (claim, pattern) in &stored.matches {
            match check_known(&stored.source, claim).and_then(|()| Pattern::parse(pattern)) {
                Ok(pattern) => matches.push((claim.clone(), pattern)),
                Err(fault) => faults.push(("match", fault)),
            }
        }
        for name in matches.iter().flat_map(|(_, pattern)| pattern.variables()) {
            if captured.iter().any(|known| known == name) {
                faults.push(("match", format!("has `${{{name}}}` twice")));
            }
            captured.push(name.to_owned());
        }
        let mut templates = |field: &'static str, texts: &[String], check: fn(&str) -> Result<(), String>| {
            let parse = |text: &String| -> Result<Pattern, String> {
                let template = Pattern::parse(text)?;
                for claim in template.variables().filter(|name| !captured.iter().any(|known| known == name)) {
                    check_known(&stored.source, claim)?;
                }
                let example = template.0.iter().map(|part| match part {
                    Part::Text(text) => text.as_str(),
                    Part::Variable(_) => "x",
                    Part::Star => "*",
                });
                check(&example.collect::<String>())?;
                Ok(template)
            };
            let parsed = texts.iter().map(parse);
            parsed.filter_map(|parsed| parsed.map_err(|fault| faults.push((field, fault))).ok()).collect::<Vec<_>>()
        };
        let tenant = templates("tenant", std::slice::from_ref(&stored.tenant), check_tenant).pop();
        let services = templates("services", &stored.services, check_scope);
        let capabilities = templates("capabilities", &stored.capabilities, check_scope);
        let tenant = tenant.filter(|_| faults.is_empty()).ok_or(faults)?;
        Ok(Self {
            stored: stored.clone(),
            matches,
            tenant,
            services,
            capabilities,
            missing_condition: missing_condition(stored),
        })
    }

    pub(super) fn audience_claim(&self) -> &str {
        self.stored.audience_claim().unwrap_or("aud")
    }

    pub(super) fn reads_words(&self, claims: &Claims) -> bool {
        self.matches.iter().any(|(claim, _)| claims.words(claim).next().is_some())
    }

    /// Whether all conditions hold without splitting a claim.
    pub(super) fn matches_whole(&self, claims: &Claims) -> bool {
        self.matches
            .iter()
            .all(|(claim, pattern)| claims.texts(claim).iter().any(|text| pattern.capture(text).is_some()))
    }

    pub(super) fn apply(&self, claims: &Claims) -> Result<(Reach, Scopes), Miss> {
        let mut values = Values { claims, captured: Vec::new() };
        for (claim, pattern) in &self.matches {
            let texts = claims.texts(claim);
            // Words come first, or a variable would also take the words that follow its own.
            let mut matching: Vec<_> = claims.words(claim).filter_map(|word| pattern.capture(word)).collect();
            if matching.is_empty() {
                matching.extend(texts.iter().filter_map(|text| pattern.capture(text)));
            }
            if matching.is_empty() {
                let fault = if texts.is_empty() { "is missing" } else { "does not match" };
                return Err(Miss::Other(format!("claim `{claim}` {fault}")));
            }
            values.captured.extend(matching.into_iter().flatten().map(|(name, text)| (name, claim.as_str(), text)));
        }
        let reach = if self.tenant.0 == [Part::Star] {
            Reach::All
        } else {
            let tenant = TenantId::parse(&values.fill(&self.tenant, 1)?.concat());
            Reach::Tenant(tenant.map_err(|error| values.unusable(&self.tenant, &format!("a tenant that {error}")))?)
        };
        let services = values.names(&self.services, SCOPE_SERVICES_MAX)?;
        let capabilities = values.names(&self.capabilities, SCOPE_CAPABILITIES_MAX)?;
        if let Some(fault) = self.missing_condition {
            return Err(Miss::Unusable(fault.to_owned()));
        }
        Ok((reach, Scopes { services, capabilities, verbs: self.stored.verbs.as_slice().into() }))
    }
}

/// A token can have any claim, and a certificate only a few.
fn check_known(source: &IdentitySource, claim: &str) -> Result<(), String> {
    if *source == IdentitySource::Certificate {
        let Claims(all) = Claims::of_certificate(&ClientCertificate::default());
        let name = claim.strip_prefix('/').and_then(|pointer| pointer.split('/').next()).unwrap_or(claim);
        if all.get(name).is_none() {
            let known: Vec<_> = all.as_object().into_iter().flatten().map(|(name, _)| name.as_str()).collect();
            return Err(format!("a certificate has no claim `{claim}`, only {}", known.join(", ")));
        }
    }
    check_claim(claim)
}

fn check_tenant(text: &str) -> Result<(), String> {
    if text == "*" { Ok(()) } else { TenantId::parse(text).map(drop).map_err(|error| error.to_string()) }
}

fn check_scope(text: &str) -> Result<(), String> {
    if text.strip_suffix('*').unwrap_or(text).contains('*') {
        return Err("may have `*` only at its end".to_owned());
    }
    check_name(text, SCOPE_SERVICE_BYTES_MAX).map_err(|error| error.to_string())
}

/// What the variables of templates stand for.
struct Values<'a> {
    claims: &'a Claims,
    /// Variable, claim and text. They hide claims of the same name.
    captured: Vec<(&'a str, &'a str, String)>,
}

impl Values<'_> {
    /// The claim from which a variable comes.
    fn origin<'s>(&'s self, variable: &'s str) -> &'s str {
        self.captured.iter().find(|(name, ..)| *name == variable).map_or(variable, |(_, claim, _)| *claim)
    }

    fn unusable(&self, template: &Pattern, what: &str) -> Miss {
        let claims: Vec<_> = template.variables().map(|name| self.origin(name)).collect();
        Miss::Unusable(format!("claim `{}` gives {what}", claims.join("` with `")))
    }

    /// From 1 to `max` texts, without the template's `*`: one for each item of a list.
    fn fill(&self, template: &Pattern, max: usize) -> Result<Vec<String>, Miss> {
        let mut filled = vec![String::new()];
        for part in &template.0 {
            match part {
                Part::Star => {}
                Part::Text(text) => filled.iter_mut().for_each(|name| name.push_str(text)),
                Part::Variable(variable) => {
                    let texts = self.texts(variable)?;
                    if filled.len() * texts.len() > max {
                        return Err(self.unusable(template, &format!("too many names: there is room for {max}")));
                    }
                    let joined = filled.iter().flat_map(|name| texts.iter().map(move |text| format!("{name}{text}")));
                    filled = joined.collect();
                }
            }
        }
        Ok(filled)
    }

    fn texts(&self, variable: &str) -> Result<Vec<String>, Miss> {
        let captured = self.captured.iter().filter(|(name, ..)| *name == variable);
        let mut texts: Vec<_> = captured.map(|(.., text)| text.clone()).collect();
        if texts.is_empty() {
            texts = self.claims.texts(variable);
        }
        texts.sort_unstable();
        texts.dedup();
        let claim = self.origin(variable);
        if texts.is_empty() {
            return Err(Miss::Other(format!("claim `{claim}` is missing")));
        }
        if texts.iter().any(|text| text.trim().is_empty() || text.contains('*')) {
            return Err(Miss::Unusable(format!("claim `{claim}` gives a name that is empty or has `*`")));
        }
        Ok(texts)
    }

    fn names(&self, templates: &[Pattern], max: usize) -> Result<Names, Miss> {
        let (mut exact, mut prefixes) = (Vec::<String>::new(), Vec::<String>::new());
        for (at, template) in templates.iter().enumerate() {
            // Each later template needs room for one name.
            let taken = exact.len() + prefixes.len() + templates[at + 1..].len();
            let names = self.fill(template, max.saturating_sub(taken))?;
            // Only the rule's own `*` gives an empty prefix.
            for name in names.iter().filter(|name| !name.is_empty()) {
                check_scope(name).map_err(|fault| self.unusable(template, &format!("a name that {fault}")))?;
            }
            let list = if template.0.last() == Some(&Part::Star) { &mut prefixes } else { &mut exact };
            list.extend(names);
        }
        Ok(Names::new(exact, prefixes))
    }
}
