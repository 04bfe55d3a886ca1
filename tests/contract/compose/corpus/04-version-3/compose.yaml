version: "3.9"
services:
  redis:
    image: "redis:alpine"
    deploy:
      mode: replicated
      replicas: 2
      labels: {tier: cache}
      endpoint_mode: vip
      update_config:
        parallelism: 2
        delay: 10s
        failure_action: rollback
        monitor: 1m30s
        max_failure_ratio: 0.25
        order: start-first
      rollback_config:
        parallelism: 0
        delay: 5s
        order: stop-first
      restart_policy:
        condition: on-failure
        delay: 5s
        max_attempts: 3
        window: 120s
      placement:
        constraints: [node.role == manager, "node.labels.disk==ssd"]
        preferences:
          - spread: node.labels.zone
        max_replicas_per_node: 1
      resources:
        limits: {cpus: '0.50', memory: 50M, pids: 100}
        reservations:
          cpus: 0.25
          memory: 20M
          generic_resources:
            - discrete_resource_spec: {kind: gpu, value: 2}
          devices:
            - capabilities: [gpu, utility]
              driver: nvidia
              count: 2
              options: {virtualization: false}
            - capabilities: [tpu]
              device_ids: ["0", "3"]
            - capabilities: [all]
