services:
  web:
    image: a
    ports:
      - {name: http, target: 80, host_ip: 127.0.0.1, published: "8080", protocol: tcp, app_protocol: http, mode: host}
      - target: 443
        published: 8443
      - target: "${PORT:-9000}"
        published: 9000-9010
      - target: 53
        protocol: udp
