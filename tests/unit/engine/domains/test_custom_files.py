"""Which misnamed files in the domains' directory close a site."""

import gzip

import pytest
import trustme

from sampan.engine.domains.custom_files import CustomDomainFiles, UnusableSnippet

GUARD = 'respond "d\xe9fendu" 403\n'
PEM = "-----BEGIN {0}-----\r\nMIIBszCCAVmgAwIBAgIU\r\n-----END {0}-----\r\n"
CERTIFICATE = PEM.format("CERTIFICATE")
EXPORTED = f"Bag Attributes\n    localKeyID: 01\nsubject=CN = shop\nissuer=CN = CA\n{CERTIFICATE}"


def read_directory(tmp_path, name, content):
    path = tmp_path / "domains" / name
    path.parent.mkdir(parents=True)
    path.write_bytes(content)
    return CustomDomainFiles(tmp_path / "domains", tmp_path / "caddy")


@pytest.mark.parametrize(
    ("name", "content"),
    [
        ("shop.test.ca-bundle", f"# intermediates\n{CERTIFICATE}\n{CERTIFICATE}".encode()),
        ("shop.test.chain", EXPORTED.encode()),
        ("shop.test.csr", PEM.format("CERTIFICATE REQUEST").encode()),
        ("shop.test/privkey", PEM.format("EC PRIVATE KEY").encode("utf-16")),
        ("shop.test.pfx", b"\x30\x82\x09\xf1\x02\x01\x03\x30\x82"),
        ("shop.test.tgz", gzip.compress(b"certificates", mtime=0)),
    ],
)
def test_file_that_cannot_be_directives_is_ignored(tmp_path, name, content):
    files = read_directory(tmp_path, name, content)
    assert files.read("shop.test", [], None).snippet == ""
    assert files.list_unused(["shop.test"], "") == []


@pytest.mark.parametrize(
    "content",
    [
        *(GUARD.encode(encoding) for encoding in ("utf-8", "latin-1", "utf-16", "utf-32")),
        f"{CERTIFICATE}{GUARD}".encode(),
        f"{CERTIFICATE}  {GUARD}{CERTIFICATE}".encode(),
        b"",
    ],
)
def test_any_other_misnamed_file_blocks_its_site(tmp_path, content):
    files = read_directory(tmp_path, "shop.test.ca-bundle", content)
    with pytest.raises(UnusableSnippet, match="is ignored"):
        files.read("shop.test", [], None)


def test_certificate_of_no_domain_is_still_reported(tmp_path):
    files = read_directory(tmp_path, "other.crt", CERTIFICATE.encode())
    assert files.list_unused(["shop.test"], "") == [str(tmp_path / "domains/other.crt")]


def test_certificate_with_a_key_is_preferred_to_a_copy_without(tmp_path):
    issued = trustme.CA().issue_cert("shop.test")
    directory = tmp_path / "domains"
    directory.mkdir()
    issued.private_key_pem.write_to_path(directory / "shop.test.key")
    for name in ("shop.test.crt", "shop.test.fullchain.crt"):
        issued.cert_chain_pems[0].write_to_path(directory / name)
    (tmp_path / "caddy/own").mkdir(parents=True)
    files = CustomDomainFiles(directory, tmp_path / "caddy")
    files.read("shop.test", [], None)
    (copy,) = (tmp_path / "caddy/own").iterdir()
    assert "PRIVATE KEY" in copy.read_text()
