//! Measures at the allocator how much memory a registration takes, and checks a limit. A failure lists the sizes of
//! the allocations.
//!
//! There is only one test, because all tests of a program share its allocator.

#[path = "../../benches/registry/load.rs"]
#[allow(dead_code)]
mod load;

use std::alloc::{GlobalAlloc, Layout, System};
use std::fmt::Write as _;
use std::sync::atomic::{AtomicI64, Ordering};

use rollcall_registry::registration::{Capability, JsonText};
use rollcall_registry::{Metadata, MetadataValue, PackedRegistration, Registration};

const INSTANCES: u64 = 200_000;
const SERVICES: u64 = 1_000;

/// Most bytes for one typical registration, with everything that the state stores for it. Twenty instances are equal
/// except for their ids and URLs.
const BYTES_MAX: f64 = 445.0;

/// The same if no two instances are equal in this way.
const DIFFERENT_BYTES_MAX: f64 = 880.0;

/// Most bytes for a label that no other instance has, besides its text.
const OWN_LABEL_BYTES_MAX: f64 = 30.0;

/// How far [`BYTES_MAX`] may be above the measured value. A higher limit would hide a regression.
const BYTES_SLACK: f64 = 40.0;

/// Larger allocations are counted by bytes instead of by number.
const LARGE: usize = 128 << 10;

/// Allocations in use, by size in words. The last element has the bytes of all allocations from [`LARGE`] up.
static ALLOCATIONS: [AtomicI64; LARGE / WORD + 1] = [const { AtomicI64::new(0) }; LARGE / WORD + 1];

const WORD: usize = 8;

struct Counting;

/// The bytes that an allocation takes in the server's allocator, mimalloc. It has four sizes between two powers of
/// two.
fn cost(bytes: usize) -> usize {
    let words = bytes.div_ceil(WORD).max(1);
    let step = match (words - 1).checked_ilog2() {
        None => 1,
        Some(..3) => 2,
        Some(bits) => 1 << (bits - 2),
    };
    words.next_multiple_of(step) * WORD
}

fn count(layout: Layout, sign: i64) {
    let (place, amount) = match cost(layout.size()) {
        large if large >= LARGE => (LARGE / WORD, large as i64),
        small => (small / WORD, 1),
    };
    ALLOCATIONS[place].fetch_add(sign * amount, Ordering::Relaxed);
}

#[allow(unsafe_code)] // The trait is unsafe. This implementation only counts and calls the system allocator.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        count(layout, 1);
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        count(layout, -1);
        unsafe { System.dealloc(pointer, layout) }
    }
}

#[global_allocator]
static COUNTING: Counting = Counting;

/// Bytes in use for each size.
fn in_use() -> Vec<i64> {
    let counts = ALLOCATIONS.iter().map(|count| count.load(Ordering::Relaxed)).enumerate();
    counts.map(|(n, count)| if n == LARGE / WORD { count } else { count * (n * WORD) as i64 }).collect()
}

/// Bytes for each instance, and the sizes of their allocations.
fn bytes_of(instances: u64, registration: impl Fn(u64) -> PackedRegistration) -> (f64, String) {
    let before = in_use();
    let mut state = load::filled(instances, registration);
    // The crate `storage` takes the changed rows regularly, so they do not count.
    drop(state.take_delta());
    let each = |used: i64| used as f64 / instances as f64;
    let used: Vec<f64> = in_use().iter().zip(before).map(|(after, before)| each(after - before)).collect();
    let mut parts = String::new();
    for (n, used) in used.iter().enumerate().filter(|(_, used)| **used >= 1.0) {
        let size = if n == LARGE / WORD { "tables".to_owned() } else { format!("allocations of {} bytes", n * WORD) };
        writeln!(parts, "{used:6.1} in {size}").expect("writing to a string");
    }
    assert_eq!(state.len() as u64, instances);
    (used.iter().sum(), parts)
}

/// The usual registration with a value that no other instance has, as a label or as a list. Its note is shorter, so the
/// size stays the same.
fn with_own_value(n: u64, is_label: bool) -> PackedRegistration {
    let own = if is_label { format!("{n:012}") } else { format!(r#"["{n:08}"]"#) };
    let value = if is_label { MetadataValue::Text(&own) } else { MetadataValue::Json(&own) };
    let usual = load::registration(n, SERVICES);
    let shorter = |(key, value)| match (key, value) {
        ("note", MetadataValue::Text(note)) => (key, MetadataValue::Text(&note["request".len() + own.len() + 2..])),
        other => other,
    };
    let pairs = usual.view().metadata.map(shorter).chain([("request", value)]);
    let with_value = Registration { metadata: Metadata::new(pairs), ..usual.view().to_registration() }.pack();
    assert_eq!(with_value.bytes(), usual.bytes());
    with_value
}

const CARD_BYTES: usize = 3_000;

/// An agent with its own card and label. The capabilities and the description repeat most of the card. There are 200
/// services.
fn with_card(n: u64) -> PackedRegistration {
    let service = n % 200;
    let mut agent = load::registration(service, SERVICES).view().to_registration();
    agent.id = load::registration(n, SERVICES).view().to_registration().id;
    let detail = Some(JsonText(format!(r#""{service:400}""#).into()));
    agent.capabilities =
        (0..5).map(|skill| Capability { name: format!("skill-{skill}").into(), detail: detail.clone() }).collect();
    let (description, pod) = (format!("{service:500}"), n.to_string());
    agent.metadata =
        Metadata::new([("description", MetadataValue::Text(&description)), ("pod", MetadataValue::Text(&pod))]);
    agent.extras.document = Some(format!("{n:CARD_BYTES$}").into());
    agent.pack()
}

#[test]
fn registration_memory_is_limited() {
    let (bytes, parts) = bytes_of(INSTANCES, |n| load::registration(n, SERVICES));
    assert!(bytes <= BYTES_MAX, "{bytes} bytes per registration, at most {BYTES_MAX} are allowed\n{parts}");
    let least = BYTES_MAX - BYTES_SLACK;
    assert!(bytes >= least, "{bytes} bytes per registration: lower the limit of {BYTES_MAX}\n{parts}");

    let (different, parts) = bytes_of(INSTANCES, |n| with_own_value(n, false));
    assert!(
        different <= DIFFERENT_BYTES_MAX,
        "{different} bytes, at most {DIFFERENT_BYTES_MAX} are allowed\n{parts}"
    );

    let (labelled, parts) = bytes_of(INSTANCES, |n| with_own_value(n, true));
    let label = labelled - different;
    assert!(label <= OWN_LABEL_BYTES_MAX, "a label of one instance takes {label} bytes besides its text\n{parts}");

    let (card, parts) = bytes_of(20_000, with_card);
    assert!(card <= 1.7 * CARD_BYTES as f64, "a card of {CARD_BYTES} bytes takes {card}\n{parts}");
}
