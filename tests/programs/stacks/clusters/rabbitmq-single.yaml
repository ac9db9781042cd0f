# One RabbitMQ server without `hostname`. It finds its messages only for as long as it keeps its host name.
services:
  rabbit:
    image: rabbitmq:3-management
    restart: unless-stopped
    configs: [{source: rabbitmq.conf, target: /etc/rabbitmq/rabbitmq.conf}]
    volumes: ["rabbit:/var/lib/rabbitmq"]
    healthcheck: {test: nc 127.0.0.1 5672 -e true, interval: 3s, start_period: 5m}
    x-wharfie: {on_node_loss: restore}
  setup:
    image: drivers
    command: python3 /rabbitmq.py setup
    environment: {HOSTS: rabbit}
    configs: [rabbitmq.py]
    depends_on: {rabbit: {condition: service_healthy}}
  client:
    image: drivers
    configs: [rabbitmq.py]
    depends_on: {setup: {condition: service_completed_successfully}}
    environment:
      HOSTS: rabbit
      REQUEST: until python3 /rabbitmq.py write $$KEY; do sleep 1; done
      READ: python3 /rabbitmq.py read
      IS_COMPLETE: python3 /rabbitmq.py is-complete
configs:
  rabbitmq.py: {file: rabbitmq.py}
  rabbitmq.conf: {content: loopback_users = none}
volumes:
  rabbit: {x-wharfie: {backup: {every: 1h}}}
