x-env: &env
  A: 1
  B: 2
x-base: &base
  image: base
  environment:
    <<: *env
    C: 3
  restart: always
x-more: &more
  labels: {m: "1"}
  restart: "no"
services:
  one:
    <<: *base
    command: one
  two:
    <<: [*more, *base]
    environment:
      <<: *env
      B: overridden
  three:
    environment: *env
    image: &img nginx:1
  four: {image: *img, ports: &p ["80:80", "81:81"]}
  five: {image: x, ports: *p}
  six:
    image: &img nginx:2
    labels: &p
      traefik.http.middlewares.a-name-as-long-as-labels-of-proxies-like-to-be.headers.customresponseheaders.Strict-Transport-Security: max-age=1
      ? traefik.http.middlewares.a-name-that-is-longer-than-what-go-writes-before-a-colon.headers.customresponseheaders.Strict-Transport-Security
      : max-age=1
  seven: {image: *img, labels: *p}
