#!/bin/sh
# Kills the host of a database, and shows the database return on another host (Debian 12 or 13, root, a Rust toolchain
# unless WHARFIE names a binary).
#
#   examples/failover/run.sh [COMMAND…]      runs COMMAND on the first host before everything is removed
images=postgres
packages=restic

stack() { on 1 "$WHARFIE" -f "$file" "$@"; }
sql() { stack exec -T db psql -U postgres -qAtc "$1"; }
is_backed_up() { on 1 "$WHARFIE" volume ls | grep -q ' ago'; }
is_restored() { stack rollout history | grep -q restored; }

show() {
    echo 'an example passphrase' >"$work/passphrase"
    on 1 "$WHARFIE" repository set --passphrase-file "$work/passphrase" "$work/backups"
    stack up -d --wait
    waits_for 'the first scheduled snapshot is taken' is_backed_up
    sql "create table notes as select 'before the snapshot'"
    on 1 "$WHARFIE" volume snapshot failover_data
    sql "insert into notes values ('after the snapshot')"

    node=$(stack ps --format '{{.Node}}')
    number=${node#host}
    stack plan --without "$node"
    echo "# $node dies."
    database=$(on "$number" "$WHARFIE" container inspect -f '{{.State.Pid}}' failover-db-1)
    kill -KILL "$(cat "$work/$number/agent")" "$database"
    waits_for 'the volume is restored' is_restored
    waits_for 'the database answers' sql 'select 1'
    stack ps
    stack rollout history
    echo "The database answers: $(sql 'table notes' | xargs)"

    echo "# $node returns. Its newer data is kept under another name."
    start_node "$number"
    waits_for 'the data is set aside' test ! -e "$work/$number/data/volumes/failover_data"
    on 1 "$WHARFIE" volume ls
}

. "$(dirname "$0")/../hosts.sh"
