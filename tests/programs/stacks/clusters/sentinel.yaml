# A Redis master, its replica and three Sentinels. Sentinel identifies a server by its address. It learns the first
# master's from DNS, and a replica's from the source of its connection, so the two must be the same.
x-redis: &redis
  image: redis:7
  restart: unless-stopped
  environment: [VERSION]
  healthcheck: {test: redis-cli -e ping, interval: 2s, start_period: 1m}
x-sentinel: &sentinel
  image: redis-sentinel:7
  # Sentinel rewrites its configuration.
  command: sh -c 'cp -n /sentinel.conf /data/ && chmod u+w /data/sentinel.conf && exec redis-sentinel /data/sentinel.conf'
  restart: unless-stopped
  environment: [VERSION]
  configs: [sentinel.conf]
  depends_on: [redis1, redis2]
  healthcheck: {test: redis-cli -e -p 26379 ping, interval: 2s, start_period: 1m}
services:
  redis1:
    <<: *redis
    command: redis-server --protected-mode no --appendonly yes
    volumes: ["redis1:/data"]
  redis2:
    <<: *redis
    command: redis-server --protected-mode no --appendonly yes --replicaof redis1 6379
    volumes: ["redis2:/data"]
  sentinel1: {<<: *sentinel, volumes: ["sentinel1:/data"]}
  sentinel2: {<<: *sentinel, volumes: ["sentinel2:/data"]}
  sentinel3: {<<: *sentinel, volumes: ["sentinel3:/data"]}
  client:
    image: redis:7
    configs: [sentinel.sh]
    environment:
      REQUEST: until sh /sentinel.sh write $$KEY; do sleep 1; done
      READ: sh /sentinel.sh read
      IS_COMPLETE: sh /sentinel.sh is-complete
configs:
  sentinel.sh: {file: sentinel.sh}
  sentinel.conf:
    content: |
      sentinel resolve-hostnames yes
      sentinel monitor main redis1 6379 2
      sentinel down-after-milliseconds main 10000
      sentinel failover-timeout main 20000
volumes: {redis1: {}, redis2: {}, sentinel1: {}, sentinel2: {}, sentinel3: {}}
