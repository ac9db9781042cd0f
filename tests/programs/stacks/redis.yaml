services:
  server:
    image: redis:7
    # It rewrites its log into new files after every few requests.
    command: >-
      redis-server --protected-mode no --appendonly yes --appendfsync always
      --auto-aof-rewrite-min-size 1 --auto-aof-rewrite-percentage 100
    healthcheck: {test: [CMD, redis-cli, -e, ping]}
    x-wharfie: {backup: {before: redis-cli -e save}}
  client:
    image: redis:7
    environment:
      REQUEST: redis-cli -e -h $$HOST sadd keys $$KEY
      READ: redis-cli -e -h $$HOST smembers keys
