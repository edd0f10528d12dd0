//! Describes the members of a service object that the released Rust types cannot gain.

use rollcall_registry::CheckState;
use utoipa::openapi::schema::{Array, ObjectBuilder, Schema, Type};
use utoipa::openapi::{Components, RefOr};

fn text(description: &str) -> ObjectBuilder {
    ObjectBuilder::new().schema_type(Type::String).description(Some(description))
}

/// Adds them to the API document.
pub(crate) fn describe_later_members(components: &mut Components) {
    let states = CheckState::ALL.iter().map(|state| state.as_str());
    let check = ObjectBuilder::new()
        .description(Some("A named check of the instance or of its machine."))
        .property("id", text("Unique within the instance or the machine."))
        .property("name", text("For people to read."))
        .property("state", text("Only `passing` and `warning` allow traffic.").enum_values(Some(states)))
        .property("output", text("What the check found."))
        .property("machine", text("The machine, if the check counts for all of its instances."))
        .property("since", text("Since when it has had this state: RFC 3339, by the leader's clock."));
    let check = ["id", "name", "state", "output", "since"].into_iter().fold(check, ObjectBuilder::required);
    let by = text("Whose order it is, if no operator's. Only in a service object.");
    let members = [
        ("ServiceObject", "checks", Schema::Array(Array::new(check))),
        ("OrderInfo", "by", Schema::Object(by.enum_values(Some(["client", "machine"])).build())),
    ];
    for (owner, name, schema) in members {
        if let Some(RefOr::T(Schema::Object(object))) = components.schemas.get_mut(owner) {
            object.properties.insert(name.to_owned(), RefOr::T(schema));
        }
    }
}
