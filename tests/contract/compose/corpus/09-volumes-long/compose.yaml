services:
  web:
    image: a
    volumes:
      - type: volume
        source: data
        target: /data
        read_only: true
        volume: {nocopy: true, subpath: sub/dir, labels: {a: b}}
      - type: bind
        source: ./src
        target: /src
        bind: {propagation: rslave, create_host_path: false, selinux: z, recursive: writable}
        consistency: cached
      - type: tmpfs
        target: /cache
        tmpfs: {size: 100mb, mode: 0700}
      - type: tmpfs
        target: /cache2
        tmpfs: {size: 1024}
      - type: image
        source: busybox:latest
        target: /img
        image: {subpath: bin}
      - type: npipe
        source: \\.\pipe\docker_engine
        target: \\.\pipe\docker_engine
      - type: cluster
        source: csi
        target: /csi
volumes:
  data:
    driver: local
    driver_opts: {type: none, o: bind, device: ./here, size: 5}
    labels: [com.example=1, empty]
  csi:
    external: true
