# An nginx farm that grows with its load, into a cloud once the hosts are full. See README.md.
name: farm
roles:
  web:
    min: 2
    max: 10
    vm:
      cpus: 1
      memory: 512MiB
      disks: [{ image: debian-12 }]
      clouds: [any]
      context:
        user-data: |
          #!/bin/sh
          set -e
          command -v nginx || { apt-get -q update && apt-get -qy install nginx; }
          cat > /etc/nginx/sites-enabled/default <<END
          server {
            listen 80;
            location / { return 200 "$(hostname)\n"; }
            location = /healthz { return 200; }
          }
          END
          nginx -s reload || nginx
    ready: { port: 80, path: /healthz, timeout: 10m }
    autoscale: { sessions: 200, window: 5m }
    placement: [{ rule: prefer, place: different-nodes }]
    load-balancer: { port: 80, protocol: http, check-path: /healthz, drain-timeout: 30s }
