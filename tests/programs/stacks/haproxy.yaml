services:
  server:
    extends: {file: parts.yaml, service: nginx}
  proxy:
    extends: {file: parts.yaml, service: proxy}
    image: haproxy
    command:
      - sh
      - -c
      - |
        cp /haproxy.cfg /tmp/haproxy.cfg
        for slot in $$(seq ${REPLICAS}); do
          echo "  server replica$$slot ${COMPOSE_PROJECT_NAME}-server-$$slot:80 check" >>/tmp/haproxy.cfg
        done
        exec haproxy -f /tmp/haproxy.cfg
    configs: [haproxy.cfg]
  client:
    environment: {REQUEST: "wget -qO- http://proxy/"}
configs:
  # No retries, which would hide a connection that fails. The checks only drop replicas that `scale` has removed.
  haproxy.cfg:
    content: |
      global
        maxconn 100
      listen web
        mode http
        bind :80
        balance roundrobin
        retries 0
        timeout connect 10s
        timeout client 10s
        timeout server 10s
        timeout check 10s
