use super::*;

#[test]
fn redirects_to_this_host_or_without_tls_are_forbidden() {
    #[track_caller]
    fn check(origin: &str, target: &str, expected: Option<&str>) {
        assert_eq!(
            forbidden(&Url::parse(origin).unwrap(), &Url::parse(target).unwrap()),
            expected,
            "{target}"
        );
    }
    let hub = "https://registry-1.docker.io/v2/";
    let local = Some("it is an address of this host");
    check(hub, "https://cdn.example.org/x", None);
    check(hub, "http://cdn.example.org/x", Some("it is not encrypted"));
    check(hub, "file:///etc/passwd", Some("it is not HTTP"));
    for target in [
        "localhost",
        "127.0.0.1:80",
        "169.254.169.254",
        "[::1]",
        "[::ffff:127.0.0.1]",
        "0.0.0.0",
        "2130706433",
    ] {
        check(hub, &format!("https://{target}/"), local);
    }
    check("http://127.0.0.1:5000/v2/", "http://127.0.0.1:5001/x", None);
    check("http://10.0.0.1:5000/v2/", "http://127.0.0.1/x", local);
}

#[test]
fn the_error_message_of_a_registry_is_shortened_to_one_line() {
    let (code, text) =
        error_code(b"{\"errors\":[{\"code\":\"NAME_UNKNOWN\",\"message\":\"a\\nb\\u001b[31m\"}]}");
    assert_eq!((code.as_str(), text.as_str()), ("NAME_UNKNOWN", "a b [31m"));
    assert_eq!(error_code(b"").1, "no reason given");
    assert_eq!(error_code(&[b'x'; 5_000]).1.len(), 200);
}

#[test]
fn a_certificate_error_is_found_within_nested_io_errors() {
    let invalid = rustls::Error::InvalidCertificate(rustls::CertificateError::UnknownIssuer);
    let deep = std::io::Error::other(std::io::Error::other(invalid));
    assert!(is_untrusted(&deep));
    assert!(!is_untrusted(&std::io::Error::other("reset")));
}

#[tokio::test(start_paused = true)]
async fn a_registry_slower_than_one_kib_per_second_is_abandoned() {
    let registry = Registry::new(
        client().unwrap(),
        &RegistryHosts::of_system([]),
        &"registry.example.org/app:1".parse().unwrap(),
        Credentials::Anonymous,
        Duration::ZERO,
    )
    .unwrap();
    // Sends this many bytes per second for two minutes.
    let read = async |bytes: usize| {
        let chunks = futures::stream::unfold(0, move |second| async move {
            tokio::time::sleep(Duration::from_secs(1)).await;
            let chunk = Ok::<_, std::io::Error>(vec![0; bytes]);
            (second < 120).then_some((chunk, second + 1))
        });
        let response = http::Response::new(reqwest::Body::wrap_stream(chunks));
        let body = registry.body(response.into(), 1 << 20, "it").await;
        body.map(|body| body.len()).map_err(|failure| {
            assert!(failure.is_transient);
            failure.error.to_string()
        })
    };
    let slow = "the connection to registry registry.example.org was interrupted: the transfer is slower than 1 KiB/s";
    assert_eq!(read(1).await, Err(slow.to_owned()));
    assert_eq!(read(2048).await, Ok(120 * 2048));
}

#[test]
fn connection_errors_are_in_plain_words() {
    let lookup = "failed to lookup address information: Name or service not known";
    assert_eq!(
        plain_reason(lookup),
        "its name could not be resolved; is this host connected to the network?"
    );
    assert_eq!(
        plain_reason("Network is unreachable (os error 101)"),
        "network is unreachable"
    );
}
