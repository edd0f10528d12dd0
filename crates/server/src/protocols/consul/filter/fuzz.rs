//! What holds for every filter expression. For unit tests and `scripts/long/fuzz`.

use rollcall_registry::{
    Instance, InstanceId, LeaseId, Metadata, MetadataValue, Presence, RareFields, Registration, Revision,
    ServiceName, Status, TenantId, WallTime,
};

use super::super::lists::Form;
use super::parse::TEXT_BYTES_MAX;
use super::{Expression, Row, ServiceView, fields_of};

/// The instance below matches each of them.
pub const SEEDS: &[&str] = &[
    "Service.Service == ocr",
    "Service.ID==\"ocr-1\"and Node.Address==10.0.0.7",
    "Service.Port == 9000 and Node.Datacenter != dc2",
    "gpu in Service.Tags",
    "`v3` not in Service.Tags",
    "Service.Tags contains v2 and Service.Tags not contains \"x\"",
    "Service.Tags is not empty and Node.Meta is empty",
    "Service.Meta.env == prod",
    "Service.Meta[\"env\"] matches `^p.o\\w$`",
    "Service.Meta[\"env\"] matches \"^p.o\\w$\"",
    "Service.Meta[\"env\"] not matches `^o`",
    "Service.Meta[\"a-b\"] == \"x \\\"y\\\"\"",
    "Service.Meta[`a.b`] == dot",
    "env in Service.Meta and Service.Meta contains blank",
    "Service.Meta.blank is empty",
    "Service.ID contains cr-",
    "Checks.Status == warning",
    "Checks is not empty",
    r"Service.ID matches `(?i)^(?P<name>[A-Z&&[[:alpha:]]]+|\p{Greek})-(\d){1,2}\b`",
    "not (Service.Service == web or Service.Service == db)",
    "not Service.Service == web and Service.Service == ocr",
    "Service.Service == ocr or Service.Service == web and Service.Service == db",
];

fn instance() -> Instance {
    let (id, name) = (InstanceId::parse("ocr-1").expect("a name"), ServiceName::parse("ocr").expect("a name"));
    let mut registration = Registration::new(id, name, "http://10.0.0.7:9000", 10_000);
    registration.tags = Box::new(["gpu".into(), "v2".into()]);
    registration.metadata = Metadata::new([
        ("env", MetadataValue::Text("prod")),
        ("a-b", MetadataValue::Text("x \"y\"")),
        ("a.b", MetadataValue::Text("dot")),
        ("blank", MetadataValue::Text("")),
    ]);
    Instance {
        tenant: TenantId::parse("t").expect("a name"),
        registration: registration.pack(),
        rare: RareFields::default(),
        reported_status: Status::Degraded,
        presence: Presence::Present,
        lease: LeaseId(1),
        revision: Revision(1),
        created_revision: Revision(1),
        registered_at: WallTime(0),
    }
}

pub(super) fn evaluate(text: &str, form: Form) -> Result<bool, String> {
    let instance = instance();
    let service = ServiceView::new(&instance).expect("it has an address");
    let check = (form == Form::Checks).then_some(&service.checks[0]);
    let row = Row { service: &service, check, datacenter: "dc1" };
    let expression = Expression::parse(text, fields_of(form)).map_err(|error| error.to_string())?;
    Ok(expression.matches(row))
}

/// `not` inverts an expression, a fault names a place in the text, and any text in quotes is one value.
pub fn check(text: &str) {
    for form in [Form::Health, Form::Catalog, Form::Checks, Form::Nodes] {
        match evaluate(text, form) {
            Ok(holds) => {
                let negated = format!("not ({text})");
                match evaluate(&negated, form) {
                    Ok(inverse) => assert_ne!(inverse, holds, "{text}"),
                    Err(fault) => assert!(negated.len() > TEXT_BYTES_MAX || fault.contains("levels deep"), "{fault}"),
                }
            }
            Err(fault) => {
                let position = fault.split([' ', ':']).find_map(|word| word.parse::<usize>().ok());
                assert!(position.is_some_and(|at| (1..=text.chars().count() + 1).contains(&at)), "{fault}");
            }
        }
    }
    let quoted = format!(r#"Service.Meta.a-b contains "{}""#, text.replace('\\', r"\\").replace('"', r#"\""#));
    if quoted.len() <= TEXT_BYTES_MAX {
        assert_eq!(evaluate(&quoted, Form::Health), Ok(r#"x "y""#.contains(text)), "{quoted}");
    }
}
