services:
  a: {build: .}
  b: {build: ./dir}
  c: {build: https://github.com/docker/example.git#main:sub}
  d: {build: "git@github.com:docker/example.git", image: tagged}
  e: {build: "${CTX:-./ctx}"}
  f: {build: {context: ./x}}
  g: {build: {dockerfile: Other}}
  h:
    build:
      dockerfile_inline: |
        FROM busybox
        RUN echo "$$HOME" > /x
