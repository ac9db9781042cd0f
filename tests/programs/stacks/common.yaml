# What the stacks of all programs share. stack.rs sets the variables, and adds replicas, placement and storage.
services:
  server:
    restart: always
    environment: {SLOT: "{{.Task.Slot}}"}
    # A program's file adds the test. Once the server is healthy, it is rarely probed, to save CPU time.
    healthcheck: {start_interval: 500ms, start_period: 10m, interval: 10s, timeout: 30s}
    stop_grace_period: 30s
  client:
    image: busybox:1.35
    entrypoint: [sh, /client.sh]
    init: true
    user: root
    restart: always
    environment: {PROJECT: "${COMPOSE_PROJECT_NAME}", SHARDS: "${SHARDS}"}
    configs: [client.sh]
    volumes: ["${DIRECTORY}/journal:/journal"]
    depends_on: [server]
    deploy: {placement: {constraints: [node.role == manager]}}
configs:
  client.sh: {file: client.sh}
