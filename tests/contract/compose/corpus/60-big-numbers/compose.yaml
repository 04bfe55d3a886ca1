x-n: [1e10, 123456789.5, 1e-7, 1000000.0, 1e21, 0.0001, 1e-5, 0.0]
services:
  web:
    image: a
    mem_swappiness: 3
    cpu_percent: 12
    x-n: [1e10, 123456789.5, 1e-7, 1000000.0, 1e21, 0.0001, 1e-5]
    environment: {I: 9223372036854775807, N: -12, F: 0.1, G: 100000000000000000000.5, H: 1.0, J: .5, K: 6.02e23, L: 1_000, M: 0o17, P: 0b101}
    deploy: {update_config: {max_failure_ratio: 0.3}, resources: {limits: {cpus: '0.001'}, reservations: {cpus: "1"}}}
