services:
  server:
    image: mariadb
    command:
      - sh
      - -c
      - |
        options='--user=root --datadir=/var/lib/mysql --innodb-log-file-size=4M --innodb-buffer-pool-size=16M'
        [ -d /var/lib/mysql/mysql ] || mariadb-install-db $$options --skip-name-resolve --skip-test-db >/dev/null || exit
        exec mariadbd --no-defaults $$options --socket=/tmp/socket --skip-grant-tables --skip-name-resolve
    healthcheck: {test: [CMD, mariadb, -h, 127.0.0.1, -e, select 1]}
  client:
    image: mariadb
    environment:
      REQUEST: >-
        mariadb -h $$HOST -e "create database if not exists app; create table if not exists app.entries (entry int);
        insert into app.entries values ($$KEY)"
      READ: mariadb -h $$HOST -Ne "select entry from app.entries"
