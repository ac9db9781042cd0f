services:
  server:
    image: etcd
    command:
      - sh
      - -c
      - |
        name=${COMPOSE_PROJECT_NAME}-server
        members=$$(for slot in $$(seq ${REPLICAS}); do echo $$slot=http://$$name-$$slot:2380; done | paste -sd,)
        exec etcd --name $$SLOT --data-dir /data/etcd --initial-cluster $$members \
          --listen-peer-urls http://0.0.0.0:2380 --initial-advertise-peer-urls http://$$name-$$SLOT:2380 \
          --listen-client-urls http://0.0.0.0:2379 --advertise-client-urls http://$$name-$$SLOT:2379 \
          --heartbeat-interval 300 --election-timeout 3000
    # A member is healthy only as part of a majority, so the members must find each other before that.
    healthcheck: {test: [CMD, wget, -qO-, "http://127.0.0.1:2379/health"]}
  client:
    image: etcd
    environment:
      # A write may be dropped when the leader changes, so a member counts as unavailable only if it does not listen,
      # or if the retry fails too.
      REQUEST: |
        put() { etcdctl --endpoints $$HOST:2379 --command-timeout 7s put key/$$KEY $$KEY; }
        nc -w 5 $$HOST 2379 -e true && { put || put; }
      READ: etcdctl --endpoints $$HOST:2379 get --prefix --print-value-only key/
