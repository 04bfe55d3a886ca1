services:
  a: {image: a, stop_grace_period: 0s, mem_limit: 1b, shm_size: 1kb, mem_reservation: 2Gb}
  b: {image: a, stop_grace_period: 1h, mem_limit: 10k, shm_size: 1 MB}
  c: {image: a, stop_grace_period: 1m30s500ms, mem_limit: 1.5GiB, shm_size: 3tb}
  d: {image: a, stop_grace_period: 2.5s, mem_limit: "1073741824"}
  e: {image: a, stop_grace_period: 1w, mem_limit: 0.5m}
