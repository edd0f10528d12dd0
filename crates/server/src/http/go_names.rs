//! Gives parts of the API document a name for Go, where the generator oapi-codegen would give two of them the same.
//!
//! Other generators ignore these names, so the clients that they have generated stay as they are.

use std::collections::BTreeSet;

use utoipa::openapi::extensions::Extensions;
use utoipa::openapi::path::Operation;
use utoipa::openapi::{Components, RefOr};

/// The response `quota_exceeded` and the schema `QuotaExceeded` would be one type.
pub(super) fn name_responses(components: &mut Components) {
    for (name, response) in &mut components.responses {
        let go_name = pascal_case(name);
        if let RefOr::T(response) = response
            && components.schemas.contains_key(&go_name)
        {
            set_go_name(&mut response.extensions, format!("{go_name}Response"));
        }
    }
}

/// The parameters `agent_id` and `agentId` would be one field.
pub(super) fn name_parameters(operation: &mut Operation) {
    let mut taken = BTreeSet::new();
    for parameter in operation.parameters.iter_mut().flatten() {
        let RefOr::T(parameter) = parameter else { continue };
        let go_name = pascal_case(&parameter.name);
        if !taken.insert(go_name.clone()) {
            set_go_name(&mut parameter.extensions, format!("{go_name}Alias"));
        }
    }
}

fn set_go_name(extensions: &mut Option<Extensions>, name: String) {
    extensions.get_or_insert_default().insert("x-go-name".to_owned(), name.into());
}

fn pascal_case(name: &str) -> String {
    let words = name.split('_').map(|word| {
        let (first, rest) = word.split_at_checked(1).unwrap_or(("", word));
        first.to_ascii_uppercase() + rest
    });
    words.collect()
}
