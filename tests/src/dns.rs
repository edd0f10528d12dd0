//! DNS queries for tests that must run without `dig`.

/// A query for a name below `rollcall.internal`.
pub fn dns_query(name: &str, record_type: u8) -> Vec<u8> {
    let mut query = vec![0, 1, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0];
    for label in name.split('.').chain(["rollcall", "internal", ""]) {
        query.push(label.len() as u8);
        query.extend(label.bytes());
    }
    query.extend([0, record_type, 0, 1]);
    query
}
