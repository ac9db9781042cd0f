# A MongoDB replica set, whose members know each other by the names of their services.
x-mongo: &mongo
  image: mongo:8
  command: mongod --replSet rs0 --bind_ip_all
  restart: unless-stopped
  environment: [VERSION]
  healthcheck: {test: nc 127.0.0.1 27017 -e true, interval: 3s, start_period: 2m}
services:
  mongo1: {<<: *mongo, volumes: ["mongo1:/data/db"]}
  mongo2: {<<: *mongo, volumes: ["mongo2:/data/db"]}
  mongo3: {<<: *mongo, volumes: ["mongo3:/data/db"]}
  setup:
    image: drivers
    command: python3 /mongo.py setup
    configs: [mongo.py]
    depends_on:
      mongo1: {condition: service_healthy}
      mongo2: {condition: service_healthy}
      mongo3: {condition: service_healthy}
  client:
    image: drivers
    configs: [mongo.py]
    depends_on: {setup: {condition: service_completed_successfully}}
    environment:
      REQUEST: python3 /mongo.py write $$KEY
      READ: python3 /mongo.py read
      IS_COMPLETE: python3 /mongo.py is-complete
configs:
  mongo.py: {file: mongo.py}
volumes: {mongo1: {}, mongo2: {}, mongo3: {}}
