# The client of a stack. It runs $REQUEST in a loop, and keeps the journal that judge.rs describes.
#
# With the argument `read`, it runs $READ for each shard instead, and prints each key after its slot. Both commands
# get the server's name in $HOST, and the number of the current request in $KEY.
KEY=$(wc -l </journal/requests)
export KEY HOST=server

address() {
    [ "$SHARDS" = 1 ] || HOST=$PROJECT-server-$1
}

if [ "${1:-}" = read ]; then
    for slot in $(seq "$SHARDS"); do
        address "$slot"
        timeout 30 sh -c "$READ" >/tmp/keys || exit
        sed "s/^/$slot /" /tmp/keys
    done
    exit
fi

[ -z "${BACKGROUND:-}" ] || sh -c "$BACKGROUND" &
while :; do
    KEY=$((KEY + 1))
    slot=$((KEY % SHARDS + 1))
    address $slot
    # A file instead of a pipe, which a process that outlives the timeout would keep open.
    if timeout 15 sh -c "$REQUEST" >/tmp/answer 2>&1; then outcome=ok; else outcome=failed; fi
    echo "$outcome $slot $(tr '\n' ' ' </tmp/answer)" >>/journal/requests
    sleep "${PAUSE:-0.2}"
done
