"""The values of `--mirror` and `--mirror-credentials`; no registry is contacted."""

import pytest

from sampan.errors import InvalidArgument
from sampan.hub.config import BadHubUsage, load


def read(*words):
    return load(["--root", "/nowhere", *words])


def test_registries_have_a_name_and_an_address():
    assert read().upstreams == ()
    upstreams = read("--mirror", "docker.io", "--mirror", "team=http://127.0.0.1:5001/").upstreams
    assert [(upstream.name, upstream.url) for upstream in upstreams] == [
        ("docker.io", "https://registry-1.docker.io"),
        ("team", "http://127.0.0.1:5001"),
    ]


@pytest.mark.parametrize(
    "value", ["", "team", "a/b", "team=", "team=ftp://x", "reg.example:5000", "a=http://u:p@x"]
)
def test_an_invalid_registry_is_refused(value):
    with pytest.raises(BadHubUsage, match="--mirror"):
        read("--mirror", value)


def test_credentials_are_those_of_docker_login(tmp_path):
    file = tmp_path / "config.json"
    words = ("--mirror", "docker.io", "--mirror-credentials", str(file))
    with pytest.raises(InvalidArgument, match="can't use"):
        _ = read(*words).upstreams
    file.write_text('{"auths": {"https://index.docker.io/v1/": {"auth": "dGVhbTpzZWNyZXQ="}}}')
    assert read(*words).upstreams[0].credentials.password == "secret"
    file.write_text('{"auths": {"https://index.docker.io/v1/": {}}, "credsStore": "pass"}')
    with pytest.raises(InvalidArgument, match="no password"):
        _ = read(*words).upstreams
