use super::*;

#[track_caller]
fn check(error: EngineError, expected: &str) {
    assert_eq!(format!("{} {error}", error.status().as_u16()), expected);
}

#[test]
fn errors_match_docker_status_and_message() {
    check(
        EngineError::NoSuchContainer("x".into()),
        "404 No such container: x",
    );
    check(
        EngineError::NoSuchVolume("x".into()),
        "404 get x: no such volume",
    );
    check(
        EngineError::NoSuchNetwork("x".into()),
        "404 network x not found",
    );
    check(
        CommandError::NetworkExists {
            network: "n".into(),
        }
        .into(),
        "409 network with name n already exists",
    );
    check(
        CommandError::NetworkPredefined {
            network: "bridge".into(),
        }
        .into(),
        "403 bridge is a pre-defined network and cannot be removed",
    );
    check(
        CommandError::ContainerRunning { name: "c".into() }.into(),
        "409 You cannot remove a running container c. Stop the container before attempting removal or force remove",
    );
}

#[test]
fn a_worker_tells_docker_clients_where_to_go() {
    let managers = vec!["10.0.0.1".to_owned()];
    let text = EngineError::from(CommandError::NotAManager { managers }).to_string();
    assert!(text.contains("on a manager (10.0.0.1)"), "{text}");
}
