services:
  web:
    image: web:1
    platform: linux/amd64
    build:
      context: ./ctx
      dockerfile: ../Dockerfile.alt
      args: {A: 1, B: , C: "x ${V:-y}", INHERITED: }
      labels: {l: 1}
      cache_from: [web:cache, "type=registry,ref=x"]
      cache_to: [type=inline]
      no_cache: true
      pull: true
      additional_contexts: {base: ../base, img: docker-image://alpine, svc: "service:other", url: "https://x/y.git"}
      extra_hosts: ["a:1.2.3.4", "b=5.6.7.8"]
      isolation: default
      network: host
      target: prod
      secrets: [tok, {source: tok2, target: t2, mode: 0400}]
      shm_size: 128m
      tags: [web:2, "reg/web:3"]
      ulimits: {nofile: 10, nproc: {soft: 1, hard: 2}}
      platforms: [linux/amd64, linux/arm64]
      privileged: true
      entitlements: [network.host, security.insecure]
      provenance: true
      sbom: "false"
  other:
    build:
      context: .
      args: [X=1, INHERITED, MISSING]
      additional_contexts: [k=./v]
      ssh: [default]
      provenance: mode=max
      sbom: true
      labels: [a=b]
secrets:
  tok: {environment: T}
  tok2: {file: ./t}
