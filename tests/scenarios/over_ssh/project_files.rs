//! Tests that the files which a project mounts reach the servers from a laptop.

use super::servers::Servers;

const STACK: &str = "
services:
  web:
    build:
      dockerfile_inline: |
        FROM scratch
        COPY busybox /
    init: true
    command: [/busybox, sleep, '1000000']
    volumes: [./data:/data, ./app.ini:/app.ini, './site:/site:ro', '../common:/common:ro']
";

/// `data/db` is a development database, and `site` is too large for a copy.
const CHECKOUT: &str = "cp /bin/busybox . && mkdir data site ../common && cp busybox site/large
    for file in app.ini data/conf data/own data/db site/page ../common/shared; do echo one >$file; done
    git init -q && git add app.ini data/conf data/own";

const READ: &str = "wharfie exec web /busybox cat /app.ini /data/conf /data/own /data/db /site/page /common/shared";

fn with_checkout(count: usize) -> Servers {
    let servers = Servers::new(count);
    let init = "wharfie cluster init root@10.77.0.1";
    servers.run(init).succeeds();
    servers.laptop().project("app", STACK);
    servers.run(CHECKOUT).succeeds();
    servers
}

#[track_caller]
fn sees(servers: &Servers, expected: &str) {
    let read = servers.run(READ).succeeds().stdout;
    assert_eq!(read.trim_end().replace('\n', " "), expected);
}

#[test]
fn configuration_follows_the_project_and_data_is_copied_once() {
    let servers = with_checkout(1);
    let data = "./data has 1 file (4B) that Git does not track";
    servers.run("wharfie plan").succeeds().says(data);
    let unasked = servers.run("wharfie up -d </dev/null");
    unasked.fails_with(1).says(data).says("--copy-data");
    servers.on(0, "! ls /var/lib/wharfie-stacks").succeeds();
    servers.run("wharfie up -d --copy-data").succeeds();
    sees(&servers, "one one one one one one");

    let second = "mkdir ../second && cp -r ../app ../common ../second && cd ../second/app
        chmod -R g+w .. && chown -R 501 ../common site app.ini && wharfie plan --exit-code";
    servers.run(second).succeeds().says("Nothing to do");

    let edit = "wharfie exec web /busybox sh -c 'echo own >/data/own'
        for file in app.ini data/conf data/own data/db site/page ../common/shared; do echo two >$file; done";
    servers.run(edit).succeeds();
    let restarted = servers.run("wharfie restart").succeeds();
    (restarted.says("project/app.ini has changed")).says("common has changed");
    servers.run("wharfie plan --out ../plan").succeeds();
    sees(&servers, "one one own one one one");
    let updated = servers.run("wharfie up -d --wait --plan-file ../plan");
    updated.succeeds().says("./data/own is not updated");
    sees(&servers, "two two own one two two");

    let rolled_back = servers.run("wharfie rollback").succeeds();
    rolled_back.says("project/app.ini does not have the files of this version");
    // What the program has written stays visible when the mount becomes read-only.
    let again = "wharfie down && sed -i 's|:/data,|:/data:ro,|' compose.yaml && echo development >data/db && wharfie up -d";
    servers.run(again).succeeds();
    sees(&servers, "two two own one two two");

    let gone = "rm -r /var/lib/wharfie-stacks/app/project/data";
    servers.on(0, gone).succeeds();
    let refused = servers.run("wharfie up -d").fails_with(1);
    refused.says("project/data` no longer exists on node node0");
}

#[test]
fn the_files_of_a_project_hide_no_data_and_move_together() {
    let servers = with_checkout(2);
    servers.run("wharfie node add root@10.77.0.2").succeeds();
    // The first deployment is made on the server itself.
    let project = servers.laptop().path("app");
    let on_server = format!(
        "cp -r {} /var/lib/app && cd /var/lib/app && sed -i 's/, .\\/app.ini.*/]/' compose.yaml && wharfie up -d && wharfie down",
        project.display()
    );
    servers.on(0, &on_server).succeeds();
    let refused = servers.run("wharfie up -d --copy-data").fails_with(1);
    refused.says("is still in `/var/lib/app/data` on node node0");
    let discard = "wharfie volume discard /var/lib/app/data";
    servers.run(discard).succeeds();

    let first = "wharfie run --rm --build --copy-data=false web /busybox sh -c '! ls /data/db && echo run >/data/db'";
    servers.run(first).succeeds();
    servers.run("wharfie up -d").succeeds();
    let drain = "wharfie node drain --move-volumes --wait node0";
    servers.run(drain).succeeds();
    let edit = "echo two >app.ini && echo more >>site/large && wharfie up -d --wait";
    (servers.run(edit).succeeds()).says("(as a delta) to node node1");
    sees(&servers, "two one one run one one");
}
