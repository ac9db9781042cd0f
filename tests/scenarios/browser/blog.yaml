services:
  site:
    image: nginx:1.22
    command: [nginx, -g, 'daemon off;']
    deploy: {replicas: 2}
    x-wharfie:
      ingress: [{host: blog.localhost, port: 80, tls: internal}]
  comments:
    image: python:3.11
    init: true
    command: python3 -m http.server 8000
    deploy: {replicas: 2}
    x-wharfie:
      ingress: [{host: blog.localhost, path: /comments, port: 8000, tls: internal}]
  reader:
    image: busybox:1.35
    init: true
    command: sh -c 'while :; do wget -qO /dev/null http://site; wget -qO /dev/null http://comments:8000; sleep 0.$$RANDOM; done'
