# A Grid Engine cluster that adds workers as jobs queue up. See README.md.
name: grid
roles:
  head:
    count: 1
    ready: { port: 8080, path: /queue, timeout: 10m }
    vm:
      cpus: 1
      memory: 512MiB
      disks: [{ image: grid }]
      nics: [{ network: grid }]
      context:
        files:
          # Workers call /cgi-bin/worker?join and ?leave. Each is known by its address, because Grid Engine caches the addresses of names.
          /srv/grid/cgi-bin/worker: |
            #!/bin/sh
            host=ip-$(echo "$REMOTE_ADDR" | tr . -)
            join() {
              grep -q " $host$" /etc/hosts || echo "$REMOTE_ADDR $host" >>/etc/hosts
              { echo "hostname $host"; printf '%s NONE\n' load_scaling complex_values user_lists xuser_lists projects xprojects \
                usage_scaling report_variables; } >"/run/grid/$host"
              qconf -Ae "/run/grid/$host"
              qconf -aattr queue hostlist "$host" all.q
              qmod -e "all.q@$host"
            }
            leave() {
              hosts=$(qconf -sel) || return
              echo "$hosts" | grep -qx "$host" || return 0
              # From here on it gets no new job.
              qmod -d "all.q@$host"
              jobs=$(qstat -u '*' -s rs -q "all.q@$host") && [ -z "$jobs" ] || return
              qconf -dattr queue hostlist "$host" all.q
              qconf -de "$host"
            }
            case $QUERY_STRING in
              join | leave) "$QUERY_STRING" >>/var/log/grid-workers.log 2>&1 ;;
              *) false ;;
            esac && printf 'Status: 200 OK\r\n\r\n' || printf 'Status: 503 Service Unavailable\r\n\r\n'
        user-data: |
          #!/bin/sh
          set -e
          [ -e /var/lib/cloud/scripts/per-boot/grid ] || install -D "$0" /var/lib/cloud/scripts/per-boot/grid
          . /etc/roost/service.env
          mkdir -p /run/grid
          cd /run/grid
          head=$(hostname)
          subnet=$(ip -4 route show scope link | cut -d' ' -f1 | head -1)
          workers=$(grep ' ip-' /etc/hosts || true)
          printf '127.0.0.1 localhost\n%s %s\n%s\n' "$ROOST_HEAD_ADDRESSES" "$head" "$workers" >/etc/hosts

          # Accounts by NIS. After you add one, run `make -C /var/yp`.
          id alice >/dev/null 2>&1 || useradd --create-home --uid 2000 alice
          echo grid >/etc/defaultdomain
          domainname grid
          echo "$head" >/var/yp/ypservers
          service rpcbind start
          echo NISSERVER=master >/etc/default/nis
          service ypserv start
          make -s -C /var/yp ALL='passwd group'

          # Home directories by NFS.
          echo "/home $subnet(rw,fsid=0,no_subtree_check)" >/etc/exports
          mkdir -p /etc/nfs.conf.d
          printf '[nfsd]\ngrace-time=15\n' >/etc/nfs.conf.d/grid.conf
          service nfs-kernel-server restart

          echo "$head" >/var/lib/gridengine/default/common/act_qmaster
          service gridengine-master restart
          until qconf -sh >/dev/null 2>&1; do sleep 1; done
          if ! qconf -sq all.q >/dev/null 2>&1; then
            qconf -as "$head"
            # If a worker fails, its jobs run again on another one.
            qconf -sconf | sed -E '1d; s/^(reschedule_unknown).*/\1 0:2:0/; s|^(mailer).*|\1 /bin/true|' >global
            qconf -Mconf global
            qconf -ssconf | sed -E 's/^(flush_(submit|finish)_sec).*/\1 1/' >scheduler
            qconf -Msconf scheduler
            qconf -sq | sed -E 's/^(qname).*/\1 all.q/; s/^(load_thresholds|pe_list).*/\1 NONE/; s/^(rerun).*/\1 TRUE/' |
              sed -E 's|^(shell) .*|\1 /bin/sh|' >queue
            qconf -Aq queue
          fi

          # The metric is the number of jobs that are waiting or running. It is absent while Grid Engine does not respond.
          chmod +x /srv/grid/cgi-bin/worker
          rm -f /srv/grid/queue
          while sleep 5; do
            if qstat -u '*' -g d >jobs; then tail -n +3 jobs | wc -l >/srv/grid/next && mv /srv/grid/next /srv/grid/queue
            else rm -f /srv/grid/queue; fi
          done >/dev/null 2>&1 &
          busybox httpd -p 0.0.0.0:8080 -h /srv/grid

  worker:
    min: 1
    max: 8
    after: [head]
    ready: { port: 8080, timeout: 10m }
    drain: { port: 8080, path: /cgi-bin/drain, timeout: 24h }
    autoscale:
      metric: { role: head, port: 8080, path: /queue, target: 2 }
      window: 5m
    vm:
      cpus: 1
      memory: 512MiB
      disks: [{ image: grid }]
      nics: [{ network: grid }]
      clouds: [any]
      context:
        files:
          # roost requests this until it returns 200, and only then deletes the VM.
          /srv/grid/cgi-bin/drain: |
            #!/bin/sh
            : >/run/grid/leaving
            [ -e /run/grid/left ] && printf 'Status: 200 OK\r\n\r\n' || printf 'Status: 503 Service Unavailable\r\n\r\n'
        user-data: |
          #!/bin/sh
          set -e
          [ -e /var/lib/cloud/scripts/per-boot/grid ] || install -D "$0" /var/lib/cloud/scripts/per-boot/grid
          . /etc/roost/service.env
          mkdir -p /run/grid
          head=$ROOST_HEAD_ADDRESSES
          ask_head() { until busybox wget -q -O /dev/null "http://$head:8080/cgi-bin/worker?$1"; do sleep 5; done; }
          # In a cloud, this is the address of the WireGuard interface.
          address=$(ip -4 route get "$head" | sed -n 's/.* src \([0-9.]*\).*/\1/p')
          hostname "ip-$(echo "$address" | tr . -)"
          printf '127.0.0.1 localhost\n%s %s\n%s %s\n' "$head" "$ROOST_HEAD_NAMES" "$address" "$(hostname)" >/etc/hosts

          echo grid >/etc/defaultdomain
          domainname grid
          echo "ypserver $head" >/etc/yp.conf
          sed -i -E 's/^(passwd|group):.*/\1: files nis/' /etc/nsswitch.conf
          service rpcbind start
          service ypbind restart
          until ypwhich >/dev/null 2>&1; do sleep 1; done
          until mountpoint -q /home || mount -t nfs4 "$head:/" /home; do sleep 5; done

          echo "$ROOST_HEAD_NAMES" >/var/lib/gridengine/default/common/act_qmaster
          ask_head join
          service gridengine-exec restart

          # The head refuses `leave` until this worker's last job has finished.
          { until [ -e /run/grid/leaving ]; do sleep 2; done; ask_head leave; : >/run/grid/left; } >/dev/null 2>&1 &
          chmod +x /srv/grid/cgi-bin/drain
          busybox httpd -p 0.0.0.0:8080 -h /srv/grid
