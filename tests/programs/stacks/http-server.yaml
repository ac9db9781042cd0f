services:
  server:
    image: python:3.11
    init: true
    working_dir: /tmp
    command: [sh, -c, "echo v$$VERSION $$SLOT >index.html && sleep 3 && exec python3 -m http.server 80"]
    healthcheck: {disable: true}
  client:
    environment: {REQUEST: "wget -qO- http://server/"}
