services:
  server:
    image: busybox:1.35
    init: true
    command: [sh, -c, "mkdir -p /www/cgi-bin && cp /answer /www/cgi-bin && chmod +x /www/cgi-bin/answer && exec httpd -f -h /www"]
    configs: [answer]
    healthcheck: {test: [CMD, nc, 127.0.0.1, "80", -e, "true"]}
    # Only the draining protects its requests, so it must be long enough for a busy machine.
    x-wharfie: {drain_timeout: 30s}
  client:
    environment: {REQUEST: "wget -qO- http://server/cgi-bin/answer"}
configs:
  # Slow, so that a request is under way most of the time.
  answer:
    content: |
      #!/bin/sh
      sleep 0.4
      printf 'Content-Type: text/plain\r\n\r\nv%s %s\n' "$$VERSION" "$$SLOT"
