# Traefik with its Docker provider, in front of three replicas without data and a file server with a volume. No label
# names a port, as in Traefik's quick start.
services:
  traefik:
    image: traefik:v3
    command: [--providers.docker, --providers.docker.exposedbydefault=false, "--entrypoints.web.address=:80"]
    restart: unless-stopped
    ports: ["80:80"]
    volumes: ["/var/run/docker.sock:/var/run/docker.sock:ro"]
  web:
    image: nginx:1.22
    restart: unless-stopped
    environment: [VERSION]
    labels: [traefik.enable=true, traefik.http.routers.web.rule=Host(`web.test`)]
    healthcheck: {test: "wget -qO- http://127.0.0.1/", interval: 2s}
    deploy: {replicas: 3}
  files:
    image: nginx:1.22
    command: sh -c 'chown www-data /files && exec nginx -g "daemon off;"'
    restart: unless-stopped
    labels: [traefik.enable=true, traefik.http.routers.files.rule=Host(`files.test`)]
    configs: [{source: files.conf, target: /etc/nginx/conf.d/default.conf}]
    volumes: ["files:/files"]
    x-wharfie: {on_node_loss: restore}
  client:
    image: nginx:1.22
    environment:
      REQUEST: >-
        curl -fsS -m 5 -o /dev/null -H Host:web.test http://traefik/
        && curl -fsS -m 5 -X PUT -d $$KEY -H Host:files.test http://traefik/$$KEY
      READ: >-
        curl -fsS -H Host:files.test http://traefik/ >/tmp/index && sed -n 's/^<a href="\([0-9]*\)".*/\1/p' /tmp/index
      # Traefik takes the replicas in turn, so this fails while it still has one that is gone.
      IS_COMPLETE: curl -fsS -m 5 --fail-early -H Host:web.test http://traefik/?[1-6]
configs:
  files.conf:
    content: |
      server { root /files; autoindex on; dav_methods PUT; }
volumes:
  files: {x-wharfie: {backup: {every: 1h}}}
