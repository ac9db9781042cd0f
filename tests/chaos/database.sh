#!/bin/sh
# Runs a database and its only client in one container, so that a partition does not stop the writes.
#
#   database.sh PROGRAM run     records each acknowledged key, which is a time, in a file under /ledger
#   database.sh PROGRAM read    prints all keys
set -eu

postgres_serve() {
    # Process IDs repeat in a container, so the server would take another process for its predecessor.
    rm -f "$PGDATA/postmaster.pid" /run/postgresql/.s.* /var/run/postgresql/.s.*
    env -u PGHOST docker-entrypoint.sh postgres >&2 &
    until psql -qc 'create table if not exists keys (key bigint)'; do sleep 1; done
}
postgres_write() { while read -r key; do echo "insert into keys values ($key); select $key;"; done | psql -qAt -v ON_ERROR_STOP=1; }
postgres_read() { psql -Atc 'select key from keys'; }

redis_serve() {
    redis-server --appendonly yes --appendfsync always >&2 &
    until redis-cli ping | grep -q PONG; do sleep 1; done
}
redis_write() { while read -r key; do [ "$(redis-cli sadd keys "$key")" = 1 ] && echo "$key"; done; }
redis_read() { redis-cli smembers keys; }

sqlite() { python3 -uc "import sqlite3, sys; db = sqlite3.connect('/data/db', 30, isolation_level=None)
$1"; }
sqlite_serve() { sqlite "db.execute('create table if not exists keys (key)')"; }
sqlite_write() { sqlite "for key in map(int, sys.stdin): db.execute('insert into keys values (?)', [key]); print(key)"; }
sqlite_read() { sqlite "for row in db.execute('select key from keys'): print(*row)"; }

if [ "$2" = read ]; then
    "$1_read"
else
    "$1_serve"
    while read -r now _ </proc/uptime; do
        echo "${now%.*}${now#*.}"
        sleep 0.3
    done | "$1_write" >"$(mktemp -p /ledger)"
fi
