services:
  server:
    image: memcached
    command: memcached --threads=1
    healthcheck: {test: [CMD, memcping, --servers=127.0.0.1]}
  client:
    image: memcached
    working_dir: /tmp
    environment:
      REQUEST: printf $$KEY >$$KEY && memccp --servers=$$HOST $$KEY
      # memccat fails if a key is missing, and each shard has only some.
      READ: memcping --servers=$$HOST && { memccat --servers=$$HOST $$(seq $$KEY) || true; }
