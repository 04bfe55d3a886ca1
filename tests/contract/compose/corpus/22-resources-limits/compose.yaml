services:
  web:
    image: a
    cpu_count: 2
    cpu_percent: 50
    cpu_period: 100000
    cpu_quota: "50000"
    cpu_rt_period: 1000
    cpu_rt_runtime: "500"
    cpu_shares: 512
    cpus: 0.1
    cpuset: 0,1
    mem_limit: 1.5g
    mem_reservation: 256mb
    memswap_limit: 2gb
    mem_swappiness: 60
    oom_kill_disable: true
    oom_score_adj: -500
    pids_limit: 200
    shm_size: 64m
    ulimits: {nproc: 65535, nofile: {soft: 20000, hard: 40000}, core: 0, memlock: -1}
    storage_opt: {size: 1G}
    blkio_config:
      weight: 300
      weight_device: [{path: /dev/sda, weight: 400}]
      device_read_bps: [{path: /dev/sdb, rate: 12mb}]
      device_read_iops: [{path: /dev/sdb, rate: 120}]
      device_write_bps: [{path: /dev/sdb, rate: "1024k"}]
      device_write_iops: [{path: /dev/sdb, rate: "30"}]
  swapless: {image: b, memswap_limit: -1, mem_limit: 104857600, pids_limit: -1, cpus: "2", shm_size: 1024}
