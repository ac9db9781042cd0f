# The stack of the access scenarios. Every value that starts with `canary` is one that somebody must not see.
x-server: &server
  image: busybox:1.35
  init: true
  command: httpd -f
  deploy: {placement: {constraints: [node.hostname==node0]}}

services:
  web:
    <<: *server
    image: private:1
    command: sh -c 'echo canary-log-$$((1 + 1)); cat /run/secrets/file >/data/file; exec httpd -f'
    environment: [PASSWORD=canary-variable]
    ports: ["8080:80", "8053:53/udp", "127.0.0.1:8082:80"]
    secrets: [secret, file]
    configs: [config]
    volumes: ["data:/data"]
    restart: always
    x-wharfie:
      ingress: [{host: app.test, port: 80, tls: {certificate: certificate, key: key}}]
  client:
    <<: *server
    logging: {driver: syslog, options: {syslog-address: "udp://127.0.0.1:514"}}
  tool:
    <<: *server
    networks: [tools]
    volumes: ["/var/run/docker.sock:/var/run/docker.sock"]
  inside:
    <<: *server
    networks: [inner, encrypted]
  # The published port gives all nodes a tunnel to the worker.
  remote:
    <<: *server
    networks: [default, inner, encrypted]
    ports: ["8083:80"]
    secrets: [own]
    deploy: {placement: {constraints: [node.hostname==node1]}}

networks:
  default: {enable_ipv6: true}
  tools:
  inner: {internal: true}
  encrypted: {internal: true, driver_opts: {encrypted: "true"}}

volumes:
  data:

configs:
  config: {content: canary-config-1}

secrets:
  secret: {file: secret}
  file: {file: file}
  own: {file: own}
  certificate: {file: certificate.pem}
  key: {file: key.pem}
