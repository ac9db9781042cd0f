services:
  server:
    extends: {file: parts.yaml, service: nginx}
  proxy:
    extends: {file: parts.yaml, service: proxy}
    image: nginx:1.22
    configs: [{source: site, target: /etc/nginx/conf.d/default.conf}]
  client:
    environment: {REQUEST: "wget -qO- http://proxy/"}
configs:
  site:
    content: |
      server { listen 80; location / { proxy_pass http://server/; } }
