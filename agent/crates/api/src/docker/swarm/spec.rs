//! Finds the fields in a client's service definition that wharfie does not support.

use serde_json::Value;

/// Returns the path of a field that is set in the request but missing from its parsed form.
pub(crate) fn unsupported_field(request: &Value, understood: &Value) -> Option<String> {
    match (request, understood) {
        (Value::Object(fields), Value::Object(known)) => {
            fields
                .iter()
                .find_map(|(name, field)| match known.get(name) {
                    Some(known) => Some(join(name, &unsupported_field(field, known)?)),
                    None => is_set(field).then(|| name.clone()),
                })
        }
        (Value::Array(items), Value::Array(known)) => items
            .iter()
            .zip(known)
            .find_map(|(item, known)| unsupported_field(item, known)),
        _ => None,
    }
}

fn join(name: &str, below: &str) -> String {
    format!("{name}.{below}")
}

/// Returns whether a value differs from what Go sends for an unset field.
fn is_set(value: &Value) -> bool {
    match value {
        Value::Null => false,
        Value::Bool(value) => *value,
        Value::Number(number) => number.as_f64() != Some(0.0),
        Value::String(text) => !text.is_empty(),
        Value::Array(items) => !items.is_empty(),
        Value::Object(fields) => fields.values().any(is_set),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use wharfie_api_types::docker::service_spec::SwarmService;
    use wharfie_sys::go_json::Document;

    use super::*;

    #[track_caller]
    fn check(request: &Value, expected: Option<&str>) {
        let mut request: Document = serde_json::from_value(request.clone()).unwrap();
        request.match_fields::<SwarmService>().unwrap();
        let request = Value::from(request);
        let understood: SwarmService = serde_json::from_value(request.clone()).unwrap();
        let understood = serde_json::to_value(understood).unwrap();
        let unsupported = unsupported_field(&request, &understood);
        assert_eq!(unsupported.as_deref(), expected);
    }

    #[test]
    fn finds_unsupported_fields_that_a_client_sets() {
        let container = |fields: Value| json!({"TaskTemplate": {"ContainerSpec": fields}});
        check(&container(json!({"Image": "a", "TTY": true})), None);
        check(
            &container(json!({"Privileges": {"CredentialSpec": {"File": "", "Config": ""}}})),
            None,
        );
        check(
            &container(json!({"Privileges": {"SELinuxContext": {"Type": "a"}}})),
            Some("TaskTemplate.ContainerSpec.Privileges.SELinuxContext.Type"),
        );
        check(
            &json!({"EndpointSpec": {"Ports": [{"TargetPort": 80}, {"Name": "web"}]}}),
            Some("EndpointSpec.Ports.Name"),
        );
        check(&json!({"Mode": {"replicated": {"Replicas": 2}}}), None);
        check(&json!({"Labels": {"own": "a"}, "name": "b"}), None);
        check(&json!({"UpdateConfig": {"failureaction": "pause"}}), None);
        check(
            &json!({"updateconfig": {"other": 1}}),
            Some("UpdateConfig.other"),
        );
        check(
            &json!({"TaskTemplate": {"PluginSpec": {"Name": "x"}}}),
            Some("TaskTemplate.PluginSpec"),
        );
    }
}
