"""Builds of people who have buildx installed: `docker build` and `docker compose build` use it."""

import re

BOTH = """\
FROM --platform=$BUILDPLATFORM busybox AS build
ARG TARGETARCH
RUN echo for $TARGETARCH > /out
FROM scratch
COPY --from=build /out /
COPY f /
"""
COMPOSE = """\
services:
  web: {build: .}
  worker: {build: .}
  api:
    build:
      dockerfile_inline: "FROM web\\nRUN grep gw /etc/hosts && cat /f > /g"
      additional_contexts: {web: "service:web"}
      extra_hosts: ["gw:host-gateway"]
"""


def test_a_project_whose_services_share_their_context(docker, context, shown):
    (context / "Dockerfile").write_text("FROM busybox\nCOPY f /f\n")
    (context / "f").write_text("shared\n")
    (context / "compose.yaml").write_text(COMPOSE)
    docker("compose", "-p", "t-buildx", "build")
    assert shown("t-buildx-api", "cat", "/g") == "shared\n"
    assert docker("buildx", "bake", "--check").count("Check complete") == 3


def test_several_platforms_and_what_is_kept_of_a_build(docker, context):
    (context / "Dockerfile").write_text(BOTH)
    (context / "f").write_bytes(b"x" * 100_000)
    both = ("build", "--platform", "linux/amd64,linux/arm64")
    first = docker(*both, "-t", "t-both", "--provenance=mode=max", "--sbom=true", ".")
    assert re.search(r"transferring context: 100\.\d\dkB", first)
    again = docker(*both, "-o", "out", "--cache-to", "type=local,dest=cache", ".")
    assert re.search(r"transferring context: \d+B", again)
    assert (context / "out/linux_arm64/out").read_text() == "for arm64\n"
    foreign = ("--platform=linux/arm64", "t-both")
    assert docker("image", "inspect", "-f", "{{.Architecture}}", *foreign) == "arm64\n"
    cached = docker("build", "--no-cache-filter=none", "--cache-from", "type=local,src=cache", ".")
    assert "is not used" not in cached
    assert "(default)" in docker("build", "--call=targets", ".")
    newest = docker("buildx", "history", "ls", "--format", "{{.Status}}").splitlines()
    assert newest[:3] == ["Completed"] * 3
