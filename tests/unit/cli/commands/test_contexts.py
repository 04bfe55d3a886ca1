"""Contexts: the docker CLI's own files, read and written."""

import json

import pytest

from sampan.cli.contexts import StoredContext
from support.tarballs import make_tar

ENDPOINTS = (3, {"docker": 3}, {"docker": {"Host": 5}})
WRONG = [{"Metadata": 3}, *({"Endpoints": endpoint} for endpoint in ENDPOINTS)]


@pytest.fixture
def ship(sampan, engine):
    """A context for the fake engine."""
    made = sampan("context", "create", "ship", "--docker", f"host={engine.address}")
    assert (made.status, made.out) == (0, "ship\n")
    engine.on("GET", "/containers/json", [])


def test_a_context_is_stored_as_the_docker_cli_stores_it(sampan):
    sampan("context", "create", "foo", "--description", "a b", "--docker", "host=tcp://127.0.0.1:1")
    name = "2c26b46b68ffc68ff99b453c1d30413413422d706483bfa0f98a5e886266e7ae"
    assert (sampan.home / "contexts/meta" / name / "meta.json").read_text() == (
        '{"Name":"foo","Metadata":{"Description":"a b"},'
        '"Endpoints":{"docker":{"Host":"tcp://127.0.0.1:1","SkipTLSVerify":false}}}'
    )


def test_the_engine_is_that_of_the_context_in_use(sampan, ship, engine):
    assert sampan("-c", "ship", "ps", "-q", DOCKER_HOST="unix:///nosuch").status == 0
    assert sampan("ps", "-q", DOCKER_HOST="", DOCKER_CONTEXT="ship").status == 0
    sampan.configure(auths={"x": {}})
    assert sampan("context", "use", "ship", DOCKER_HOST="").out == "ship\n"
    assert sampan.read_config() == {"auths": {"x": {}}, "currentContext": "ship"}
    assert sampan("ps", "-q", DOCKER_HOST="").status == 0
    assert len(engine.requests) == 3
    assert sampan("context", "show", DOCKER_HOST="").out == "ship\n"
    assert sampan("context", "show").out == "default\n", "DOCKER_HOST goes first"
    assert sampan("ps", "-q", DOCKER_HOST="unix:///nosuch").status == 1


def test_host_and_context_are_mutually_exclusive(sampan, engine):
    outcome = sampan("-H", engine.address, "-c", "ship", "ps")
    assert outcome.err == "conflicting options: cannot specify both --host and --context\n"


def test_the_current_context_is_not_removed_by_accident(sampan, ship):
    sampan("context", "use", "ship", DOCKER_HOST="")
    refused = sampan("context", "rm", "ship", DOCKER_HOST="")
    assert refused.err == 'context "ship" is in use, set -f flag to force remove\n'
    assert sampan("context", "rm", "-f", "ship", DOCKER_HOST="").out == "ship\n"
    assert sampan("context", "ls", "-q", DOCKER_HOST="").out == "default\n"
    assert sampan("context", "rm", "default").status == 1


def test_the_listing_marks_the_current_context_and_shows_errors(sampan, ship, engine):
    table = sampan("context", "ls", DOCKER_CONTEXT="gone", DOCKER_HOST="").out.splitlines()
    assert [line.split()[0] for line in table] == ["NAME", "default", "gone", "ship"]
    assert table[2].startswith("gone *")
    assert 'context "gone": context not found' in table[2]
    row = json.loads(sampan("context", "ls", "--format", "json").out.splitlines()[1])
    assert (row["Name"], row["Current"], row["DockerEndpoint"]) == ("ship", False, engine.address)


def test_tls_files_are_stored_and_exported(sampan, tmp_path):
    (tmp_path / "ca").write_text("certificate")
    archive = tmp_path / "saved"
    host = f"host=tcp://127.0.0.1:1,ca={tmp_path}/ca"
    assert sampan("context", "create", "one", "--docker", host).status == 0
    assert sampan("context", "export", "one", str(archive)).status == 0
    assert "file exists" in sampan("context", "export", "one", str(archive)).err
    assert sampan("context", "import", "two", str(archive)).out == "two\n"
    shown = json.loads(sampan("context", "inspect", "two").out)[0]
    assert (shown["Name"], shown["TLSMaterial"]) == ("two", {"docker": ["ca.pem"]})
    stored = StoredContext(str(sampan.home), "two").tls_dir / "docker/ca.pem"
    assert (stored.read_text(), stored.stat().st_mode & 0o777) == ("certificate", 0o600)
    sampan("context", "update", "two", "--description", "kept")
    assert stored.exists()


@pytest.mark.parametrize(
    ("words", "message"),
    [
        (["create", "default"], '"default" is a reserved context name'),
        (["create", "a b"], 'context name "a b" is invalid'),
        (["create", "x1", "--docker", "hst=x"], "unrecognized config key: hst"),
        (["create", "x1", "--docker", "host=xyz://a"], "unsupported protocol scheme 'xyz'"),
        (["use", "nope"], 'context "nope": context not found: open '),
        (["rm", "nope"], 'context "nope" does not exist'),
        (["import", "x1", "/dev/null"], "invalid context"),
    ],
)
def test_errors_are_reported(sampan, words, message):
    assert message in sampan.refusal("context", *words)


@pytest.mark.parametrize("values", ["[]", "[" * 100_000, *map(json.dumps, WRONG)], ids=range(6))
def test_invalid_context_metadata_is_not_imported_and_blocks_nothing(sampan, tmp_path, values):
    (tmp_path / "saved").write_bytes(make_tar({"meta.json": values.encode()}))
    outcome = sampan("context", "import", "one", str(tmp_path / "saved"))
    assert (outcome.status, outcome.err.startswith("invalid context: meta.json: ")) == (1, True)
    folder = StoredContext(str(sampan.home), "one").meta_dir
    folder.mkdir(parents=True)
    (folder / "meta.json").write_text(values.replace("{", '{"Name": "one", ', 1))
    assert sampan("context", "ls", "-q").out == "default\n"
    assert 'context "one": ' in sampan("context", "inspect", "one").err


def test_dial_stdio_connects_standard_streams_to_the_engine(sampan, engine):
    engine.on("GET", "/_ping", b"OK")
    answer = sampan("system", "dial-stdio", stdin=b"GET /_ping HTTP/1.1\r\nHost: x\r\n\r\n")
    assert (answer.status, answer.out.endswith("\r\n\r\nOK")) == (0, True)
