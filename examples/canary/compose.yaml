services:
  web:
    image: nginx:1.22
    # Every release passes its health check, but answers all other requests with $STATUS.
    command:
      - sh
      - -c
      - |
        echo "server { location /health { return 200; } location / { return $$STATUS; } }" > /etc/nginx/conf.d/default.conf
        exec nginx -g 'daemon off;'
    environment:
      RELEASE: "${RELEASE:-1}"
      STATUS: "${STATUS:-200}"
    healthcheck:
      test: [CMD, curl, -fs, http://localhost/health]
    deploy:
      replicas: 2
    x-wharfie:
      ingress: [{host: shop.test, port: 80}]
      canary: {replicas: 1, traffic: 10%, promote_after: 5s, max_error_rate: 5%}
