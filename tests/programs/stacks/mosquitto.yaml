services:
  server:
    image: mosquitto
    command: mosquitto -c /mosquitto.conf
    configs: [mosquitto.conf]
    healthcheck: {test: [CMD, mosquitto_pub, -t, health, -n]}
  client:
    image: mosquitto
    environment:
      REQUEST: mosquitto_pub -h $$HOST -q 1 --retain -t key/$$KEY -m $$KEY
      # It ends at the first message that is not retained, which is the client's next request.
      READ: mosquitto_sub -h $$HOST -t 'key/#' --retained-only
configs:
  mosquitto.conf:
    content: |
      user root
      listener 1883
      allow_anonymous true
      persistence true
      persistence_location /data/
      connection_messages false
