"""Each flag of `build` says something to the engine, or is one of those that do something here."""

from types import SimpleNamespace

import pytest

from sampan.cli.building.request import list_outputs, make_request
from sampan.cli.building.sources import LocalSources
from sampan.cli.command import Exit
from sampan.cli.commands.images.build import BUILD, _reject_unsupported_flags
from sampan.lib.text.flags import parse

VALUES = {
    "add-host": "a:1.2.3.4",
    "annotation": "a=b",
    "attest": "type=sbom",
    "build-arg": "a=b",
    "build-context": "a=docker-image://x",
    "cache-to": "type=inline",
    "call": "outline",
    "cpuset-cpus": "0",
    "label": "a=b",
    "memory": "9m",
    "memory-swap": "9m",
    "network": "none",
    "output": "type=image",
    "platform": "linux/arm64",
    "provenance": "mode=max",
    "sbom": "true",
    "resource": "memory=9m",
    "shm-size": "9m",
    "ulimit": "nofile=1:2",
}
# How the files are found and packed, what is lent, what is shown and written; they have own tests.
HERE = {"builder", "file", "compress", "secret", "ssh"}
HERE |= {"debug", "progress", "quiet", "iidfile", "metadata-file"}
# No containers of steps are kept, whatever is asked for; images are in the engine anyway
NEVER = {"force-rm", "load", "rm"}
FLAGS = {flag.name: flag for flag in BUILD.flags}
CONTEXT = SimpleNamespace(
    environment={},
    config=SimpleNamespace(get_proxy_variables=lambda _: {}),
    client=SimpleNamespace(endpoint=SimpleNamespace(address="")),
)


def request(*words):
    """Return the request, or why there is none."""
    flags, _ = parse(BUILD.flags, [*words, "."])
    try:
        _reject_unsupported_flags(flags)
        return make_request(CONTEXT, flags, LocalSources(), list_outputs(flags))
    except Exit as error:
        return error.message


@pytest.mark.parametrize("name", sorted(FLAGS.keys() - HERE - NEVER))
def test_every_flag_has_an_effect(name):
    flag = FLAGS[name]
    value = VALUES.get(name, "2")
    if flag.kind == "bool":
        value = "false" if flag.default else "true"
    told = request(f"--{name}={value}")
    assert told != request()
    assert not isinstance(told, str) or f"--{name}" in told


def test_attestations_can_be_declined():
    assert request("--provenance=false", "--sbom=false") == request()
