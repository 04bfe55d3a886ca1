services:
  web:
    image: a
    cap_add: [ALL, NET_ADMIN, NET_ADMIN]
    cap_drop: [SYS_ADMIN]
    cgroup: host
    cgroup_parent: m-executor
    device_cgroup_rules: ['c 1:3 mr', 'a 7:* rmw']
    devices:
      - /dev/ttyUSB0:/dev/ttyUSB0
      - /dev/sda:/dev/xvda:rwm
      - /dev/null
      - {source: /dev/zero, target: /dev/z, permissions: r}
      - vendor1.com/device=gpu
    group_add: [mail, 1000]
    ipc: host
    pid: host
    uts: host
    userns_mode: host
    privileged: true
    read_only: true
    security_opt: [no-new-privileges:true, "label:user:USER", "seccomp:unconfined"]
    sysctls: {net.core.somaxconn: 1024, net.ipv4.tcp_syncookies: "0"}
    user: "1000:1000"
    runtime: runc
    isolation: default
    credential_spec: {file: spec.json}
  shared: {image: b, ipc: "service:web", pid: "service:web", sysctls: [net.core.somaxconn=1024]}
