//! DescribeClientQuotas (KIP-546). Quotas cannot be set, so a valid filter matches none.

use std::collections::BTreeSet;

use protocol::error_code::ErrorCode;
use protocol::messages::describe_client_quotas_request::ComponentData;
use protocol::messages::{DescribeClientQuotasRequest, DescribeClientQuotasResponse};

/// `MatchType`: the entity of the given name.
const EXACT: i8 = 0;
/// `MatchType`: the default entity.
const DEFAULT: i8 = 1;
/// `MatchType`: entities of any name.
const ANY: i8 = 2;

/// Handles a DescribeClientQuotas request.
pub fn describe_client_quotas(
    request: &DescribeClientQuotasRequest,
) -> DescribeClientQuotasResponse {
    let (code, error_message, entries) = match check_filter(&request.components) {
        Ok(()) => (ErrorCode::None, String::new(), Some(Vec::new())),
        Err((code, why)) => (code, why.to_owned(), None),
    };
    DescribeClientQuotasResponse {
        error_code: code.code(),
        error_message: Some(error_message),
        entries,
        ..DescribeClientQuotasResponse::default()
    }
}

fn check_filter(components: &[ComponentData]) -> Result<(), (ErrorCode, &'static str)> {
    let invalid = |why| Err((ErrorCode::InvalidRequest, why));
    let mut types = BTreeSet::new();
    for component in components {
        let entity_type = component.entity_type.as_str();
        if entity_type.is_empty() || !types.insert(entity_type) {
            return invalid("Each part of the filter needs an entity type of its own.");
        }
        if !matches!(entity_type, "user" | "client-id" | "ip") {
            let why = "The entity type must be user, client-id or ip.";
            return Err((ErrorCode::UnsupportedVersion, why));
        }
        match (component.match_type, &component.r#match) {
            (EXACT, Some(_)) | (DEFAULT | ANY, None) => {}
            _ => return invalid("The match type must be 0 with a name, or 1 or 2 without one."),
        }
    }
    if types.contains("ip") && types.len() > 1 {
        return invalid("A filter by ip cannot also name a user or a client-id.");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn describe(filter: &[(&str, i8, Option<&str>)]) -> (i16, Option<usize>) {
        let components = filter.iter().map(|&(entity_type, match_type, name)| ComponentData {
            entity_type: entity_type.to_owned(),
            match_type,
            r#match: name.map(str::to_owned),
        });
        let request =
            DescribeClientQuotasRequest { components: components.collect(), strict: false };
        let response = describe_client_quotas(&request);
        (response.error_code, response.entries.as_ref().map(Vec::len))
    }

    #[test]
    fn valid_filter_lists_no_quotas_and_invalid_filter_is_refused() {
        let user = ("user", EXACT, Some("ada"));
        assert_eq!(describe(&[]), (0, Some(0)));
        assert_eq!(describe(&[user, ("client-id", DEFAULT, None)]), (0, Some(0)));
        assert_eq!(describe(&[("ip", ANY, None)]), (0, Some(0)));
        assert_eq!(describe(&[("rack", ANY, None)]), (35, None));
        for second in [user, ("", ANY, None), ("ip", ANY, None), ("client-id", EXACT, None)] {
            assert_eq!(describe(&[user, second]), (42, None), "{second:?}");
        }
    }
}
