//! The firewall across a restart of the node.

use wharfie_model::assignment::IngressPort;

use super::*;

fn nft(command: &str) -> String {
    let output = Command::new("nft")
        .args(command.split(' '))
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// Returns the words of the rule set, sorted, because the order of set elements is arbitrary.
fn rules() -> Vec<String> {
    let text = nft("list ruleset").replace(',', " ");
    let mut words: Vec<String> = text.split_whitespace().map(str::to_owned).collect();
    words.sort();
    words
}

/// Returns the tables with their handles, which the kernel never reuses.
fn tables() -> String {
    nft("--json list tables")
}

/// With nftables 1.0.6 on Linux 7.3, packets miss the rules of a table that is being replaced
/// (`findings/nftables-replaced-map-misses-packets.sh`).
#[test]
fn a_restart_refills_the_tables_with_the_same_rules() {
    on_a_host(|| async {
        let (networks, directory) = driver().await;
        let mut net = network(1);
        networks.ensure(&net).await.unwrap();
        let _first = connected(&networks, &net, 2, &[port(None, 8080)]).await;
        let _second = connected(&networks, &net, 3, &[]).await;
        let backends: Vec<IpAddr> = vec![[10, 99, 1, 2].into(), [10, 99, 1, 3].into()];
        let shared = IngressPort {
            service: "web".to_owned(),
            network: net.id.clone(),
            host_ip: None,
            port: 8081,
            protocol: Protocol::Tcp,
            target: 80,
            other_backends: Vec::new(),
            backends: backends.clone(),
            source_ranges: Default::default(),
        };
        networks.publish_ingress(&[shared]).await.unwrap();
        net.virtual_addresses = vec![VirtualAddress {
            senders: Vec::new(),
            slots: Vec::new(),
            service: "web".to_owned(),
            is_single: false,
            replicas: Vec::new(),
            direct_clients: Vec::new(),
            address: [10, 99, 1, 200].into(),
            backends,
        }];
        networks.balance_host(&[net]).await.unwrap();
        let (table, before) = (networks.instance.table(), (tables(), rules()));
        let stop = async |networks| {
            drop(networks);
            // The tasks that repair the rules end when they run next.
            tokio::time::sleep(Duration::from_millis(100)).await;
        };

        stop(networks).await;
        nft(&format!("add element inet {table} bridges {{ stale }}"));
        let networks = open(directory.path()).await;
        assert_eq!((tables(), rules()), before);

        // Another version may have had other tables.
        stop(networks).await;
        nft(&format!("delete table bridge {table}"));
        let _networks = open(directory.path()).await;
        assert_eq!(rules(), before.1);
    });
}
