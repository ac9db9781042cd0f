groups:
  - name: wharfie
    rules:
      - alert: NodeNotScraped
        expr: up{job="wharfie"} == 0
        for: 2m
        annotations:
          summary: "{{ $labels.instance }} is not responding to Prometheus"
      - alert: NodeDown
        expr: wharfie_node_down == 1
        for: 1m
        annotations:
          summary: "Node {{ $labels.node }} is down"
      - alert: NoQuorum
        expr: wharfie_raft_has_leader == 0
        for: 1m
        annotations:
          summary: "The manager {{ $labels.instance }} knows no leader: nothing can be changed"
      - alert: ManagerBehind
        expr: wharfie_raft_peer_lag_entries > 1000
        for: 5m
        annotations:
          summary: "The manager {{ $labels.node }} does not keep up with the leader"
      - alert: ContainersMissing
        expr: wharfie_service_replicas_running < wharfie_service_replicas_wanted
        for: 5m
        annotations:
          summary: "{{ $labels.stack }}/{{ $labels.service }} has only {{ $value }} healthy containers"
      - alert: UpdatePaused
        expr: wharfie_service_rollout_paused == 1
        for: 5m
        annotations:
          summary: "The update of {{ $labels.stack }}/{{ $labels.service }} has stopped: see `wharfie rollout`"
      - alert: ContainerRestarts
        expr: increase(wharfie_container_restarts_total[15m]) > 3
        annotations:
          summary: "{{ $labels.container }} restarts again and again"
      - alert: ContainerUnhealthy
        expr: wharfie_container_healthy == 0 and wharfie_container_running == 1
        for: 5m
        annotations:
          summary: "{{ $labels.container }} fails its health checks"
      - alert: MemoryNearLimit
        expr: wharfie_container_memory_bytes / wharfie_container_memory_limit_bytes > 0.9
        for: 10m
        annotations:
          summary: "{{ $labels.container }} uses {{ $value | humanizePercentage }} of its memory"
      - alert: CpuLimited
        expr: rate(wharfie_container_cpu_throttled_seconds_total[5m]) > 0.25
        for: 15m
        annotations:
          summary: "{{ $labels.container }} waits for its CPU limit"
      - alert: DiskAlmostFull
        expr: wharfie_data_free_bytes / wharfie_data_capacity_bytes < 0.1
        for: 10m
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanizePercentage }} of its disk left"
      - alert: FailingRequests
        expr: |
          sum by (stack, service) (rate(wharfie_ingress_requests_total{code="5xx"}[5m]))
            / sum by (stack, service) (rate(wharfie_ingress_requests_total[5m])) > 0.05
        for: 5m
        annotations:
          summary: "{{ $value | humanizePercentage }} of the requests to {{ $labels.stack }}/{{ $labels.service }} fail"
      - alert: FailingLookups
        expr: rate(wharfie_dns_queries_total{result="failed"}[5m]) > 1
        for: 5m
        annotations:
          summary: "The DNS servers of {{ $labels.instance }} do not answer its containers"
