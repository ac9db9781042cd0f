services:
  server:
    image: gunicorn
    # With `--preload`, it listens only after it has loaded the application.
    command: gunicorn --preload --bind :80 --chdir / app:answer
    configs: [app.py]
    ports: ["8080:80"]
    healthcheck: {test: [CMD, wget, -qO-, "http://127.0.0.1/"]}
  client:
    # The address of the manager's host.
    environment: {REQUEST: "wget -qO- http://10.77.0.1:8080/"}
configs:
  app.py:
    content: |
      import os, time
      time.sleep(3)
      def answer(request, respond):
          respond("200 OK", [])
          return ["v{VERSION} {SLOT}".format_map(os.environ).encode()]
