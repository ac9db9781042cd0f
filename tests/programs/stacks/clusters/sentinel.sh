# The client of sentinel.yaml, on redis-cli: write KEY, read or is-complete.
set -eu

# The third Sentinel is on the manager, which never fails.
sentinel() { redis-cli -e -h sentinel3 -p 26379 sentinel "$@"; }
master() { timeout 10 redis-cli -e -h "$address" "$@"; }
address=$(sentinel get-master-addr-by-name main | head -n 1)

case $1 in
write)
    # Replication is asynchronous. A key may be lost in a failover unless it has reached the replica, if there is one.
    replicas=$(master info replication | grep -c state=online || true)
    reply=$(printf 'sadd keys %s\nwait %s 3000\n' "$2" "$replicas" | master | paste -s -d ' ')
    echo "$reply"
    echo "$reply" | grep -qx "[01] [1$replicas]"
    ;;
read) master smembers keys ;;
is-complete)
    sentinel ckquorum main | grep '^OK 3 '
    master info replication | grep state=online
    # Exactly one replica. If Sentinel knows a server by two addresses, its next failover makes the master follow itself.
    links=$(sentinel replicas main | sed -n '/^master-link-status$/{n;p}')
    echo "$links"
    [ "$links" = ok ]
    ;;
*) exit 2 ;;
esac
