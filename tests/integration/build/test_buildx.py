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

BAKE = """
target "base" { dockerfile-inline = "FROM busybox\\nRUN echo from the base > /word" }
target "web" {
  context = "%s"
  contexts = { first = "target:base" }
  tags = ["t-bake:1"]
}
group "default" { targets = ["web"] }
"""


def test_a_target_of_bake_takes_another_as_its_context(engine, put, shown):
    context = put("FROM first\nRUN cat /word > /copy\n")
    (context / "bake.hcl").write_text(BAKE % context)
    engine.sampan("buildx", "bake", "-f", context / "bake.hcl")
    assert shown("t-bake:1", "cat /copy") == "from the base\n"


def test_a_project_whose_services_share_their_context(docker, put, shown):
    put("FROM busybox\nCOPY f /f\n", {"f": "shared\n", "compose.yaml": COMPOSE})
    docker("compose", "-p", "t-buildx", "build")
    assert shown("t-buildx-api", "cat /g") == "shared\n"
    assert docker("buildx", "bake", "--check").count("Check complete") == 3


def test_multi_platform_build_and_build_history(docker, put):
    context = put(BOTH, {"f": "x" * 100_000})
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
