//! Describes the members of JSON objects that the released Rust types cannot gain.

use rollcall_registry::{CheckState, Verb};
use utoipa::openapi::schema::{AllOfBuilder, Array, ArrayBuilder, ObjectBuilder, Schema, SchemaType, Type};
use utoipa::openapi::{Components, Ref, RefOr};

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
    let last_error = AllOfBuilder::new()
        .item(Ref::from_schema_name("PeerError"))
        .description(Some("Why it does not answer the leader, or else the node that responds."));
    let more_verbs = || Schema::Array(Array::new(text("A verb that `verbs` cannot hold, such as `backup`.")));
    let verbs = ArrayBuilder::new()
        .schema_type([Type::Array, Type::Null].into_iter().collect::<SchemaType>())
        .items(text("An action.").enum_values(Some(Verb::ALL.iter().map(|verb| verb.as_str()))))
        .description(Some(
            "The actions that the token allows. Default: all of its role; for an operator, not `backup`.",
        ));
    let checks = ArrayBuilder::new().items(Ref::from_schema_name("NamedCheckRequest")).description(Some(
        "At most 32 checks by the nodes. The instance is `error` until each has passed, and while one fails. They replace \
         its named checks; without this member, those stay. With a signature, they can have no headers and no password.",
    ));
    let taken_out = text("With `none`: how many instances get no traffic, because their named checks do not run.");
    let members = [
        ("RegisterRequest", "checks", Schema::Array(checks.build())),
        ("ChecksResponse", "taken_out", Schema::Object(taken_out.schema_type(Type::Integer).build())),
        ("MemberInfo", "name", Schema::Object(text("Its `node_name`, or a name from its address.").build())),
        ("MemberInfo", "last_error", Schema::AllOf(last_error.build())),
        ("CreateTokenRequest", "verbs", Schema::Array(verbs.build())),
        ("TokenInfo", "more_verbs", more_verbs()),
        ("WhoAmIResponse", "more_verbs", more_verbs()),
        ("WhoAmIResponse", "rule", Schema::Object(text("The binding rule that gave these rights.").build())),
        ("WhoAmIResponse", "access_mode", Schema::Object(text("`open` or `strict`, of the tenant.").build())),
        ("ServiceObject", "checks", Schema::Array(Array::new(check))),
        ("OrderInfo", "by", Schema::Object(by.enum_values(Some(["client", "machine"])).build())),
    ];
    let texts = |description| Schema::Array(Array::new(text(description)));
    let scopes = ["CreateTokenRequest", "TokenInfo", "WhoAmIResponse"].into_iter().flat_map(|owner| {
        [
            (owner, "exact_services", texts("The whole name of a service that the token may write.")),
            (owner, "capabilities", texts("A capability that its instances may offer, or a prefix followed by `*`.")),
        ]
    });
    for (owner, name, schema) in members.into_iter().chain(scopes) {
        if let Some(RefOr::T(Schema::Object(object))) = components.schemas.get_mut(owner) {
            object.properties.insert(name.to_owned(), RefOr::T(schema));
        }
    }
}
