services:
  server:
    extends: {file: parts.yaml, service: postgres}
  client:
    image: postgres:15
    environment:
      PGUSER: postgres
      PGPASSWORD: secret
      REQUEST: psql -h $$HOST -qc "create table if not exists keys (key int); insert into keys values ($$KEY)"
      READ: psql -h $$HOST -Atc "select key from keys"
      # A session that never ends by itself, like one in an application's pool.
      BACKGROUND: while :; do psql -h server -c "select pg_sleep(3600)"; sleep 1; done
