services:
  db:
    image: postgres:15
    restart: always
    environment:
      POSTGRES_PASSWORD: ${POSTGRES_PASSWORD:-example}
    volumes:
      - data:/var/lib/postgresql/data
    healthcheck:
      test: pg_isready -h 127.0.0.1
      interval: 2s
      start_period: 60s
    deploy:
      placement:
        # The example has only one manager, which must survive.
        constraints: [node.role == worker]
    x-wharfie:
      on_node_loss: restore

volumes:
  data:
    x-wharfie:
      backup: {every: 5m}
