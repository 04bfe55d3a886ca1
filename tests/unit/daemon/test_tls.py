"""Which addresses are refused, and what is said about unusable files."""

import ssl

import pytest
import trustme

from sampan.daemon import tls
from sampan.daemon.tls import ApiExposed, InvalidTlsConfig, check_exposure, make_server_context
from sampan.errors import InvalidArgument


@pytest.fixture
def files(tmp_path):
    authority = trustme.CA()
    issued = authority.issue_cert("127.0.0.1")
    authority.cert_pem.write_to_path(tmp_path / "ca.pem")
    issued.cert_chain_pems[0].write_to_path(tmp_path / "cert.pem")
    issued.private_key_pem.write_to_path(tmp_path / "key.pem")
    return tmp_path


@pytest.mark.parametrize(
    "host", ["0.0.0.0:2375", "192.0.2.1:1", "[::]:2375", "some.name:2375", "0.0.0.0"]
)
def test_plain_tcp_that_others_can_reach_is_refused(configured, host):
    config = configured({}, "-H", f"tcp://{host}")
    advice = "without TLS: everyone .* root .*--tlsverify.*--tls=false"
    with pytest.raises(ApiExposed, match=advice):
        check_exposure(config)


@pytest.mark.parametrize("host", ["127.0.0.1:2375", "127.9.9.9:1", "[::1]:1", "localhost", ":2375"])
def test_plain_tcp_on_loopback_is_fine(configured, host):
    check_exposure(configured({}, "-H", f"tcp://{host}"))


@pytest.mark.parametrize(
    "words", [("--tls=false",), ("--tlsverify",), ("--tlsverify=false",), ("--tls", "--tlsverify")]
)
def test_public_addresses_need_client_certificates_or_an_explicit_opt_out(configured, words):
    check_exposure(configured({}, "-H", "tcp://0.0.0.0:2376", *words))


def test_tls_without_client_verification_does_not_allow_a_public_address(configured):
    with pytest.raises(ApiExposed, match=r"without client certificates.*--tlsverify=false"):
        check_exposure(configured({}, "-H", "tcp://0.0.0.0:2376", "--tls"))


def test_inherited_sockets_are_checked_too(configured):
    with pytest.raises(ApiExposed, match=r"tcp://0\.0\.0\.0:99 "):
        check_exposure(configured({}, "-H", "fd://"), [("0.0.0.0", 99)])


def test_keys_of_the_file_are_those_of_the_flags(configured):
    paths = {"tlscacert": "a", "tlscert": "b", "tlskey": "c"}
    config = configured({"tls": True, "tlsverify": True, **paths})
    assert (config.tls, config.tls_verify) == (True, True)
    assert (config.tls_ca, config.tls_cert, config.tls_key) == ("a", "b", "c")
    with pytest.raises(InvalidArgument, match="tlsverify must be of type boolean"):
        configured({"tlsverify": "yes"})


def test_no_context_unless_tls_is_asked_for(configured):
    assert make_server_context(configured({})) is None
    assert make_server_context(configured({}, "--tls=false")) is None


def test_certificates_are_looked_for_where_docker_keeps_them(configured, files, monkeypatch):
    monkeypatch.setenv("DOCKER_CERT_PATH", str(files))
    assert make_server_context(configured({}, "--tlsverify")).verify_mode == ssl.CERT_REQUIRED
    assert make_server_context(configured({}, "--tls")).verify_mode == ssl.CERT_NONE


def test_missing_and_corrupt_files_are_reported(configured, files):
    given = (f"--tlscert={files}/cert.pem", f"--tlskey={files}/nokey.pem")
    with pytest.raises(
        InvalidTlsConfig, match=r"could not load X509 key pair .*open .*nokey.pem: no "
    ):
        make_server_context(configured({}, "--tls", *given))
    given = (f"--tlscert={files}/cert.pem", f"--tlskey={files}/key.pem")
    with pytest.raises(
        InvalidTlsConfig, match='could not read CA certificate "/none": open /none: no'
    ):
        make_server_context(configured({}, "--tlsverify", "--tlscacert=/none", *given))
    (files / "key.pem").write_text("garbage")
    with pytest.raises(InvalidTlsConfig, match="could not load X509 key pair"):
        make_server_context(configured({}, "--tls", *given))


def test_unprotected_sockets_are_reported(configured):
    (warning,) = tls.list_warnings(configured({}, "-H", "tcp://127.0.0.1:1", "-H", "unix:///x"))
    assert "http://127.0.0.1:1 without encryption" in warning
    (warning,) = tls.list_warnings(configured({}, "-H", "tcp://127.0.0.1:1", "--tls"))
    assert "https://127.0.0.1:1 without client certificates" in warning
    assert tls.list_warnings(configured({}, "-H", "tcp://127.0.0.1:1", "--tlsverify")) == ()


@pytest.mark.parametrize("settings", [{"tls": True}, {"tlsverify": False}])
def test_a_reload_can_add_client_certificates_but_not_drop_them(
    configured, files, monkeypatch, settings
):
    monkeypatch.setenv("DOCKER_CERT_PATH", str(files))
    unverified = configured(settings)
    certificates = tls.Certificates(make_server_context(unverified))
    certificates.reload(unverified)
    certificates.reload(configured({"tlsverify": True}))
    with pytest.raises(InvalidTlsConfig, match="needs a restart"):
        certificates.reload(unverified)
    assert certificates.get_context().verify_mode == ssl.CERT_REQUIRED
