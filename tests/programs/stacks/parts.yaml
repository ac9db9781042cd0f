# Services that several programs extend.
services:
  proxy:
    restart: always
    depends_on: {server: {condition: service_healthy}}
    deploy: {placement: {constraints: [node.role == manager]}}
  # A web server that finishes its requests when it stops.
  nginx:
    image: nginx:1.22
    command:
      - sh
      - -c
      - echo v$$VERSION $$SLOT >/usr/share/nginx/html/index.html && exec nginx -g 'daemon off;'
    healthcheck: {test: [CMD, wget, -qO-, "http://127.0.0.1/"]}
  # The image has the stop signal, as the official one does.
  postgres:
    image: postgres:15
    environment: {POSTGRES_PASSWORD: secret, PGDATA: /var/lib/postgresql/data/pgdata}
    healthcheck: {test: [CMD, pg_isready, -h, 127.0.0.1]}
