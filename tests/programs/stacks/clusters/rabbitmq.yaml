# A RabbitMQ cluster with a quorum queue. Each member is named after its host name.
x-rabbit: &rabbit
  image: rabbitmq:3-management
  restart: unless-stopped
  environment: [VERSION, RABBITMQ_ERLANG_COOKIE=secret]
  configs: [{source: rabbitmq.conf, target: /etc/rabbitmq/rabbitmq.conf}]
  # The usual `rabbitmq-diagnostics` starts an Erlang machine for each probe.
  healthcheck: {test: nc 127.0.0.1 5672 -e true, interval: 3s, start_period: 5m}
services:
  rabbit1: {<<: *rabbit, hostname: rabbit1, volumes: ["rabbit1:/var/lib/rabbitmq"]}
  rabbit2: {<<: *rabbit, hostname: rabbit2, volumes: ["rabbit2:/var/lib/rabbitmq"]}
  rabbit3: {<<: *rabbit, hostname: rabbit3, volumes: ["rabbit3:/var/lib/rabbitmq"]}
  setup:
    image: drivers
    command: python3 /rabbitmq.py setup
    environment: {HOSTS: &hosts rabbit1 rabbit2 rabbit3}
    configs: [rabbitmq.py]
    depends_on:
      rabbit1: {condition: service_healthy}
      rabbit2: {condition: service_healthy}
      rabbit3: {condition: service_healthy}
  client:
    image: drivers
    configs: [rabbitmq.py]
    depends_on: {setup: {condition: service_completed_successfully}}
    environment:
      HOSTS: *hosts
      REQUEST: until python3 /rabbitmq.py write $$KEY; do sleep 1; done
      READ: python3 /rabbitmq.py read
      IS_COMPLETE: python3 /rabbitmq.py is-complete
configs:
  rabbitmq.py: {file: rabbitmq.py}
  rabbitmq.conf:
    content: |
      loopback_users = none
      cluster_formation.peer_discovery_backend = classic_config
      cluster_formation.classic_config.nodes.1 = rabbit@rabbit1
      cluster_formation.classic_config.nodes.2 = rabbit@rabbit2
      cluster_formation.classic_config.nodes.3 = rabbit@rabbit3
volumes: {rabbit1: {}, rabbit2: {}, rabbit3: {}}
