services:
  web:
    image: a
    networks: [front, back]
  db:
    image: b
    networks:
      back:
        aliases: [database, pg, database]
        ipv4_address: 172.16.238.10
        ipv6_address: 2001:3984:3989::10
        link_local_ips: [57.123.22.11]
        mac_address: 02:42:ac:11:65:43
        driver_opts: {com.example.opt: value, n: 5}
        priority: 1000
        gw_priority: 2
        interface_name: eth9
      front:
  host: {image: c, network_mode: host}
  none: {image: c, network_mode: none}
  shared: {image: c, network_mode: "service:web"}
  container: {image: c, network_mode: "container:abc"}
  deflt: {image: c}
  empty: {image: c, networks: {}}
networks:
  front:
    driver: bridge
    driver_opts: {com.docker.network.bridge.name: br-front, mtu: 1400}
    attachable: true
    internal: false
    labels: [a=b]
  back:
    name: custom-back
    enable_ipv4: true
    enable_ipv6: true
    internal: true
    labels: {x: y}
    ipam:
      driver: default
      config:
        - subnet: 172.16.238.0/24
          gateway: 172.16.238.1
          ip_range: 172.16.238.128/25
          aux_addresses: {host1: 172.16.238.5}
        - subnet: "2001:3984:3989::/64"
  default:
    driver: bridge
