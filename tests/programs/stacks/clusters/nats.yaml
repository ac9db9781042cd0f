# A NATS cluster with a JetStream stream that has three replicas.
x-nats: &nats
  image: nats:2.9
  command: --config /nats.conf
  restart: unless-stopped
  configs: [nats.conf]
  healthcheck: {test: "wget -qO- http://127.0.0.1:8222/healthz", interval: 2s, start_period: 2m}
services:
  nats1: {<<: *nats, environment: [VERSION, NAME=nats1], volumes: ["nats1:/data"]}
  nats2: {<<: *nats, environment: [VERSION, NAME=nats2], volumes: ["nats2:/data"]}
  nats3: {<<: *nats, environment: [VERSION, NAME=nats3], volumes: ["nats3:/data"]}
  setup:
    image: drivers
    command: python3 /nats.py setup
    configs: [nats.py]
    depends_on:
      nats1: {condition: service_healthy}
      nats2: {condition: service_healthy}
      nats3: {condition: service_healthy}
  client:
    image: drivers
    configs: [nats.py]
    depends_on: {setup: {condition: service_completed_successfully}}
    environment:
      REQUEST: python3 /nats.py write $$KEY
      READ: python3 /nats.py read
      IS_COMPLETE: python3 /nats.py is-complete
configs:
  nats.py: {file: nats.py}
  nats.conf:
    content: |
      server_name: $$NAME
      http_port: 8222
      jetstream { store_dir: /data }
      cluster {
        name: nats
        port: 6222
        routes: [nats://nats1:6222, nats://nats2:6222, nats://nats3:6222]
      }
volumes: {nats1: {}, nats2: {}, nats3: {}}
