//! Writes the instance of a watcher's event. A short event leaves out what its base has too.

use rollcall_node::watch::is_same_text;
use rollcall_registry::{
    ForeignOrigin as Origin, Instance, InstanceView, MetadataValue, PackedList, Pair, RegistrationView,
};

use super::Rendering;
use crate::registration::{JsonWriter, write_part_of_registration};

impl Rendering<'_> {
    /// Appends the member `service` of an event, and before it the member `base` if that spares something.
    pub(crate) fn write_for_event(
        &mut self,
        view: &InstanceView,
        origin: Option<&Origin>,
        base: Option<&Instance>,
        out: &mut Vec<u8>,
    ) {
        let short = base.map(|base| (base, Difference::between(base, &view.instance)));
        let Some((base, difference)) = short.filter(|(_, difference)| !difference.left_out.is_empty()) else {
            JsonWriter(out).raw(r#""service":"#);
            return self.write_instance(view, origin, None, out);
        };
        let Difference { registration, metadata, left_out } = difference;
        let mut json = JsonWriter(out);
        json.raw(r#""base":{"id":"#).text(base.id()).raw(r#","revision":"#).number(base.revision.0);
        json.raw(r#","members":["#).items(left_out, |json, member| json.text(member)).raw(r#"]},"service":"#);
        write_part_of_registration(&mut json, &view.instance, registration, metadata.into_iter());
        match origin {
            Some(origin) => self.write_foreign_state(view, origin, out),
            None => self.write_own_state(view, None, out),
        }
    }
}

/// What an event must say about a registration to a watcher that has the base.
struct Difference<'a> {
    /// The members that are left out are empty.
    registration: RegistrationView<'a>,
    metadata: Vec<Pair<'a>>,
    left_out: Vec<&'static str>,
}

impl<'a> Difference<'a> {
    fn between(base: &Instance, instance: &'a Instance) -> Self {
        let (known, mut own) = (base.registration(), instance.registration());
        let mut left_out = Vec::new();
        let mut leaves_out = |member, known: &str, own: &str| {
            let is_known = !own.is_empty() && is_same_text(known, own);
            left_out.extend(is_known.then_some(member));
            is_known
        };
        if leaves_out("capabilities", known.capabilities.as_packed(), own.capabilities.as_packed()) {
            own.capabilities = PackedList::default();
        }
        for (member, known, own) in [
            ("tags", known.tags, &mut own.tags),
            ("consumed_events", known.consumed_events, &mut own.consumed_events),
            ("produced_events", known.produced_events, &mut own.produced_events),
        ] {
            if leaves_out(member, known.as_packed(), own.as_packed()) {
                *own = PackedList::default();
            }
        }
        for (member, known, own) in [
            ("endpoints", known.extras.endpoints, &mut own.extras.endpoints),
            ("auth", known.extras.auth, &mut own.extras.auth),
            ("health_check", known.extras.health_check, &mut own.extras.health_check),
        ] {
            own.take_if(|own| leaves_out(member, known.unwrap_or_default(), own));
        }
        let changed = changed_pairs(base.metadata_over(known), instance.metadata_over(own));
        left_out.extend(changed.is_some().then_some("metadata"));
        let metadata = changed.unwrap_or_else(|| instance.metadata_over(own).collect());
        Self { registration: own, metadata, left_out }
    }
}

/// The pairs that are new or have another value. None if a key is gone, because a merge cannot remove one, and if no
/// pair has stayed. Both lists are in the order of their keys.
fn changed_pairs<'a, 'k>(
    known: impl Iterator<Item = Pair<'k>>,
    own: impl Iterator<Item = Pair<'a>>,
) -> Option<Vec<Pair<'a>>> {
    let mut known = known.peekable();
    let mut changed = Vec::new();
    let mut has_any_stayed = false;
    for (key, value) in own {
        match known.next_if(|(known_key, _)| *known_key == key) {
            Some((_, known_value)) if is_same_value(known_value, value) => has_any_stayed = true,
            _ => changed.push((key, value)),
        }
    }
    (has_any_stayed && known.peek().is_none()).then_some(changed)
}

fn is_same_value(one: MetadataValue<'_>, other: MetadataValue<'_>) -> bool {
    match (one, other) {
        (MetadataValue::Text(one), MetadataValue::Text(other))
        | (MetadataValue::Json(one), MetadataValue::Json(other)) => is_same_text(one, other),
        _ => false,
    }
}
