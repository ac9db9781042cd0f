//! Releases good and bad versions, loses hosts and links, and scales by load, while visitors keep
//! sending requests.
//!
//! The visitors enter through host 0, which never fails. Their requests may be repeated, so only a
//! bad version may answer one with an error.

use std::thread::sleep;

use crate::support::cluster::{Cluster, Direction, secs};
use crate::support::random::Random;
use crate::support::requests::{Outcome, Requests};
use crate::support::{Host, Ran, eventually, soak};

const MANAGERS: usize = 3;
const HOSTS: usize = 4;
const ENTRY: &str = "10.77.0.1:80";
/// `web` answers with `ANSWER`, and `elastic` takes a second for each request.
const FILE: &str = r#"
services:
  web:
    image: nginx
    restart: always
    command:
      - sh
      - -c
      - |
        echo 'server { return ANSWER; }' > /etc/nginx/conf.d/default.conf
        exec nginx -g 'daemon off;'
    deploy: {replicas: 4}
    x-wharfie:
      ingress: [{host: web.test, port: 80}]
      canary: {traffic: [10%, 50%], promote_after: 2s, max_error_rate: 10%}
  elastic:
    image: busybox:1.35
    init: true
    restart: always
    command:
      - sh
      - -c
      - |
        mkdir -p /www/cgi-bin
        printf '#!/bin/sh\nsleep 1; echo; echo done' > /www/cgi-bin/index.cgi
        chmod +x /www/cgi-bin/index.cgi; exec httpd -f -h /www
    x-wharfie:
      ingress: [{host: elastic.test, port: 80}]
      autoscale: {min: 0, max: 3, requests: 3, scale_down_after: 2s}
"#;

#[derive(Clone, Copy, Debug)]
enum Action {
    GoodVersion,
    /// A version that answers with this status. nginx closes the connection for 444.
    BadVersion(u16),
    PowerOff,
    /// Cuts the link between the entry and another host.
    Cut,
    /// Wakes `elastic`, makes it grow, and lets it fall asleep.
    Burst,
    Overload,
}

const ACTIONS: [Action; 7] = [
    Action::GoodVersion,
    Action::BadVersion(500),
    Action::BadVersion(444),
    Action::PowerOff,
    Action::Cut,
    Action::Burst,
    Action::Overload,
];

struct Site {
    cluster: Cluster,
    /// The last good version's answer.
    answer: String,
}

#[test]
fn visitors_are_answered() {
    soak::run("traffic", 1..2, |seed| {
        let (mut site, mut random) = (Site::new(), Random::new(seed));
        if soak::is_soak() {
            (0..8).for_each(|_| site.round(*random.pick(&ACTIONS), &mut random));
        } else {
            // An overload would disturb the other tests.
            site.round(Action::PowerOff, &mut random);
        }
        site.entry().wharfie("-p app down -t0").succeeds();
        Ok(())
    });
}

impl Site {
    fn new() -> Self {
        let cluster = Cluster::of(MANAGERS, HOSTS - MANAGERS);
        cluster.host(0).import("nginx", "nginx", &[]);
        let answer = "200 first".to_owned();
        let site = Self { cluster, answer };
        site.deploy(&site.answer).succeeds();
        site
    }

    fn round(&mut self, action: Action, random: &mut Random) {
        let (host, version) = (1 + random.index(HOSTS - 1), random.number());
        eprintln!("{action:?}, node{host}");
        // A new entry must have heard from its peers before it judges them.
        sleep(secs(1));
        let visitors = self.visit("web.test", 50);
        let mut expected = vec![self.answer.clone()];
        match action {
            Action::GoodVersion => {
                self.answer = format!("200 v{version}");
                expected.push(self.answer.clone());
                self.deploy(&self.answer).succeeds();
            }
            Action::BadVersion(status) => {
                expected.push(format!("500 v{version}"));
                let text = if status == 444 { "" } else { &expected[1][4..] };
                let ran = self.deploy(&format!("{status} {text}"));
                ran.fails_with(1).says("the canary's error rate");
                self.deploy(&self.answer).succeeds();
            }
            Action::PowerOff => {
                self.cluster.unplug(host);
                self.cluster.power_off(host);
                sleep(secs(random.between(1, 9)));
                self.cluster.power_on(host);
                self.recover();
            }
            Action::Cut => {
                let direction = *random.pick(&[Direction::Both, Direction::There]);
                self.cluster.cut(0, host, direction);
                sleep(secs(random.between(1, 9)));
                self.cluster.heal();
                self.recover();
            }
            Action::Burst => self.burst(),
            Action::Overload => self.overload(),
        }
        all_are(visitors.stop(), &expected);
    }

    fn recover(&self) {
        self.cluster.wait_until_ready();
        self.deploy(&self.answer).succeeds();
        self.entry().wharfie("rebalance").succeeds();
    }

    fn burst(&self) {
        let visitors = self.visit("elastic.test", 10);
        self.await_why("elastic: 3 of 3 running");
        all_are(visitors.stop(), &["200 done".to_owned()]);
        self.await_why("elastic: asleep");
    }

    /// Keeps the CPUs busy, with eight times as many processes as there are.
    fn overload(&self) {
        let suspicions = || {
            let logs = (0..HOSTS).map(|index| self.cluster.host(index).agent_log());
            Vec::from_iter(logs.map(|log| log.matches("a peer does not respond").count()))
        };
        let before = suspicions();
        let line = "for _ in $(seq $((8 * $(nproc)))); do timeout 15 sh -c 'while :; do :; done' & done; wait";
        self.cluster.switch().shell(line).succeeds();
        assert_eq!(suspicions(), before, "a busy host was taken for dead");
    }

    fn await_why(&self, words: &str) {
        eventually(words, || {
            let why = self.entry().wharfie("-p app why elastic").stdout;
            why.contains(words).then_some(()).ok_or(why)
        });
    }

    fn visit(&self, domain: &str, per_second: u32) -> Requests {
        Requests::start(self.cluster.switch().pid(), ENTRY, domain, per_second)
    }

    fn deploy(&self, answer: &str) -> Ran {
        (self.entry()).compose("app", &FILE.replace("ANSWER", answer), "up -d --wait")
    }

    fn entry(&self) -> &Host {
        self.cluster.host(0)
    }
}

#[track_caller]
fn all_are(mut outcomes: Vec<Outcome>, expected: &[String]) {
    assert!(!outcomes.is_empty(), "no request was sent");
    outcomes.retain(|it| !expected.contains(&it.answer));
    assert!(outcomes.is_empty(), "{outcomes:#?}");
}
