services:
  web:
    image: a
    attach: false
    container_name: my-web
    init: true
    logging: {driver: syslog, options: {syslog-address: "tcp://192.168.0.42:123", max-file: 3, mode: }}
    platform: linux/arm64/v8
    pull_policy: if_not_present
    restart: on-failure:5
    scale: 1
    stdin_open: true
    stop_grace_period: 1m30s
    stop_signal: SIGUSR1
    tty: true
    working_dir: /code
    use_api_socket: true
    expose: ["80"]
    profiles: []
  off: {image: b, attach: true, init: false, tty: false, privileged: false, scale: 0, pull_policy: every_12h, restart: "no", stop_grace_period: 1d}
  daily: {image: c, pull_policy: daily, restart: unless-stopped}
  always: {image: c, pull_policy: always, logging: {driver: none}}
