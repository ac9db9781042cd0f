services:
  server:
    extends: {file: parts.yaml, service: postgres}
  proxy:
    extends: {file: parts.yaml, service: proxy}
    image: pgbouncer
    command: pgbouncer /pgbouncer.ini
    configs: [pgbouncer.ini]
  client:
    image: postgres:15
    environment:
      PGUSER: postgres
      PGHOST: proxy
      REQUEST: psql $$HOST -qc "create table if not exists keys (key int); insert into keys values ($$KEY)"
      READ: psql $$HOST -Atc "select key from keys"
configs:
  pgbouncer.ini:
    content: |
      [databases]
      server = host=server dbname=postgres user=postgres password=secret
      ${COMPOSE_PROJECT_NAME}-server-1 = host=${COMPOSE_PROJECT_NAME}-server-1 dbname=postgres user=postgres password=secret
      ${COMPOSE_PROJECT_NAME}-server-2 = host=${COMPOSE_PROJECT_NAME}-server-2 dbname=postgres user=postgres password=secret
      ${COMPOSE_PROJECT_NAME}-server-3 = host=${COMPOSE_PROJECT_NAME}-server-3 dbname=postgres user=postgres password=secret
      [pgbouncer]
      listen_addr = 0.0.0.0
      listen_port = 5432
      auth_type = any
      pool_mode = transaction
      log_connections = 0
      log_disconnections = 0
      ; By default, it considers a database unavailable for 15 seconds after a failed lookup or login.
      server_login_retry = 0
      dns_nxdomain_ttl = 0
      server_connect_timeout = 5
