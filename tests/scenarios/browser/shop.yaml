services:
  web:
    image: busybox:1.35
    init: true
    command: sh -c 'echo "<title>The shop</title>" >/tmp/index.html && exec httpd -f -h /tmp'
    deploy: {replicas: 3}
    x-wharfie:
      ingress: [{host: shop.localhost, port: 80}]
  files:
    image: busybox:1.35
    init: true
    command: httpd -f -h /srv
    ports: ['8080:80']
    volumes: ['uploads:/srv']
    x-wharfie:
      ingress: [{host: shop.localhost, path: /files, port: 80}]
volumes:
  uploads: {x-wharfie: {backup: {every: 1h}}}
