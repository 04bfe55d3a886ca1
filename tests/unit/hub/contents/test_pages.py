"""Packages of pushed images on pages and in the API, with the faults known of them."""

import html
import json
import zipfile
from unittest.mock import Mock

import pytest
from sqlalchemy import select

from sampan.errors import Unavailable
from sampan.hub.contents import scanner as scanning
from sampan.hub.contents.osv_index import OsvIndex
from sampan.hub.contents.scanner import Scanner
from sampan.hub.contents.schema import scans
from sampan.hub.contents.search import InstalledPackage, ScanResult
from sampan.hub.db.schema import manifests
from sampan.hub.v2.repositories import get_id
from sampan.lib.concurrency.workers import Workers
from unit.hub.contents.test_layers import STATUS, dpkg, make_layer
from unit.hub.running import Rows
from unit.hub.whole import Tool, Visitor, WholeHub


def write_report(identifier, name, fixed, *, ecosystem="Debian:12", **more):
    ranges = [{"type": "ECOSYSTEM", "events": [{"introduced": "0"}, {"fixed": fixed}]}]
    affected = [{"package": {"ecosystem": ecosystem, "name": name}, "ranges": ranges}]
    summary = f"{name} <b>leaks</b>"
    return json.dumps({"id": identifier, "summary": summary, "affected": affected, **more})


@pytest.fixture(scope="module")
def reports(tmp_path_factory):
    folder = tmp_path_factory.mktemp("reports")
    with zipfile.ZipFile(folder / "all.zip", "w") as archive:
        archive.writestr("a.json", write_report("DSA-1", "openssl", "3.0.12-1", aliases=["CVE-9"]))
        archive.writestr("b.json", write_report("DSA-2", "openssl", "3.0.2-1"))
        archive.writestr("c.json", write_report("DSA-3", "openssl", "9", withdrawn="2026-01-01"))
        archive.writestr("d.json", "no report")
        archive.writestr("e.json", write_report("PY-1", "zope_interface", "2", ecosystem="PyPI"))
    return folder


@pytest.fixture(scope="module")
def hub(tmp_path_factory, reports):
    root = tmp_path_factory.mktemp("hub")
    with WholeHub(root, "alice mallory", known_faults=str(reports)) as hub:
        status = dpkg(libssl3="3.0.11-1", bash="5.2") + "\nSource: bash"
        status = status.replace("Version: 3.0.11-1", "Version: 3.0.11-1\nSource: openssl")
        release = 'ID=debian\nVERSION_ID="12"\nPRETTY_NAME="Debian 12"\n'
        layer = make_layer({STATUS: status, "etc/os-release": release})
        hub.push("alice/app", "1", who="alice", layer=layer)
        hub.push("alice/odd", "1", who="alice", layer=b"no archive" * 99)
        strange = {
            "etc/os-release": "ID=chimera\n",
            "lib/apk/db/installed": "P:musl\nV:1\n",
            "x.dist-info/METADATA": "Name: Zope.Interface\nVersion: 1\n",
        }
        hub.push("alice/strange", "1", who="alice", layer=make_layer(strange))
        hub.services.vulnerability_finder.refresh()
        scan(hub)
        yield hub


def scan(hub):
    scanner = Scanner(hub.database, hub.services.storage, Workers(1))
    hub.run(scanner.scan_new())


def read_faults(hub, name="app"):
    """Return the faults of each package of alice's image, as the API gives them."""
    answer = hub.get(f"/v2/repositories/alice/{name}/tags/1/packages")
    return {package["name"]: package["faults"] for package in answer.json["packages"]}


def test_an_image_shows_its_packages_and_their_vulnerabilities(hub):
    visitor = Visitor(hub)
    assert visitor.open("/r/alice/app/tags/1").status == 200
    assert "/r/alice/app/tags/1/packages" in visitor.page
    assert visitor.open("/r/alice/app/tags/1/packages").status == 200
    assert "2 packages on Debian 12, 1 known vulnerability" in visitor.page
    assert "openssl &lt;b&gt;leaks" in visitor.page
    assert "Fixed in 3.0.12-1" in visitor.page
    assert "libssl3" in visitor.open("/r/alice/app/tags/1/packages?faults=1")
    assert "bash" not in visitor.page


def test_the_tag_table_counts_vulnerabilities_and_shows_what_is_not_checked(hub):
    visitor = Visitor(hub)
    for name, said in (("app", ">1 known<"), ("app", ">1 known<"), ("odd", ">not checked<")):
        assert said in visitor.open(f"/r/alice/{name}/tags")


def test_a_layer_that_is_not_an_archive_is_reported(hub):
    page = Visitor(hub).open("/r/alice/odd/tags/1/packages").body.decode()
    assert "couldn't be read" in html.unescape(page)


def test_the_api_returns_the_same_scan_results(hub):
    faults = read_faults(hub)
    assert faults["bash"] == []
    assert [(fault["id"], fault["aliases"]) for fault in faults["libssl3"]] == [
        ("DSA-1", ["CVE-9"])
    ]
    wrong = "/v2/repositories/alice/app/tags/1/packages?digest=sha256:0"
    assert hub.get(wrong).status == 404


@pytest.mark.parametrize("words", ["openssl", "libssl3 3.0.11", "libssl*", "openssl=3"])
def test_images_are_found_by_their_packages(hub, words):
    visitor = Visitor(hub)
    assert "alice/app:1" in visitor.open("/packages?q=" + words.replace(" ", "+"))
    answer = hub.get("/v2/search/packages?q=" + words.replace(" ", "+"))
    assert [(result["repository"], result["tag"]) for result in answer.json["results"]] == [
        ("app", "1")
    ]


@pytest.mark.parametrize("words", ["libssl3 4", "ssl", "%25", "openssl 2"])
def test_non_matching_queries_find_nothing(hub, words):
    answer = hub.get("/v2/search/packages?q=" + words.replace(" ", "+"))
    assert answer.json["count"] == 0


def test_private_images_are_found_only_by_authorized_users(hub):
    Tool(hub, "alice").patch("/v2/repositories/alice/odd/privacy", is_private=True)
    layer = make_layer({STATUS: dpkg(secretd="1")})
    hub.push("alice/odd", "2", who="alice", layer=layer)
    scan(hub)
    for who, count in (("alice", 1), ("mallory", 0), ("", 0)):
        assert Tool(hub, who).get("/v2/search/packages?q=secretd").json["count"] == count


def test_changed_advisories_are_read_again(hub, reports):
    path = reports / "new.json"
    path.write_text(write_report("DSA-7", "bash", "5.3"))
    hub.services.vulnerability_finder.refresh()
    assert [fault["fixed"] for fault in read_faults(hub)["bash"]] == ["5.3"]
    path.unlink()
    hub.services.vulnerability_finder.refresh()
    assert read_faults(hub)["bash"] == []


def test_packages_without_advisory_coverage_are_not_checked(hub):
    visitor = Visitor(hub)
    visitor.open("/r/alice/strange/tags/1/packages")
    assert "2 packages, 1 known vulnerability, apk not checked" in visitor.page
    answer = hub.get("/v2/repositories/alice/strange/tags/1/packages").json
    assert answer["unchecked"] == ["apk"]
    assert [len(package["faults"]) for package in answer["packages"]] == [0, 1]


@pytest.mark.parametrize("name", ["openssl", "openssl-libs"])
def test_rpm_packages_also_have_the_vulnerabilities_of_their_source_package(tmp_path, name):
    report = write_report("RL-1", name, "3.0.7-28.el9", ecosystem="Rocky Linux:9")
    (tmp_path / "report.json").write_text(report)
    faults = OsvIndex(tmp_path / "report.json", tmp_path)
    faults.refresh()
    installed = InstalledPackage("rpm", "openssl-libs", "1-1", "openssl", "3.0.7-27.el9")
    findings = faults.find(ScanResult("rocky", "9.4", "", "", (installed,)))
    assert [fault.id for fault in findings.vulnerabilities[installed]] == ["RL-1"]
    red = faults.find(ScanResult("rhel", "9.4", "", "", (installed,)))
    assert (red.vulnerabilities, red.unchecked) == ({}, ("rpm",))


def test_an_image_is_read_again_once_the_storage_is_back(hub, monkeypatch):
    long = dpkg(fine="1", odd="1") + f"\nSource: x ({'9' * 300})"  # too long for PostgreSQL
    with monkeypatch.context() as patch:
        patch.setattr(scanning, "run_reader", Mock(side_effect=Unavailable("away")))
        hub.push("alice/late", "1", who="alice", layer=make_layer({STATUS: long}))
        with pytest.raises(Unavailable):
            scan(hub)
    scan(hub)
    assert list(read_faults(hub, "late")) == ["fine"]


def test_scans_of_removed_images_are_deleted_without_a_quadratic_comparison(hub):
    count = 500
    steps = []

    def work(connection):
        rows = Rows()
        mine = get_id(connection, "alice/app")
        for number in range(count):
            rows.add(manifests, repository_id=mine, digest=f"many:{number}")
            rows.add(scans, digest=f"many:{number + 1}")
        rows.write(connection)
        sqlite = connection.connection.driver_connection
        sqlite.set_progress_handler(lambda: steps.append(1), count)
        scanning._delete_orphaned_scans(connection)
        sqlite.set_progress_handler(None, 0)
        return connection.scalars(select(scans.c.digest).where(scans.c.digest.like("many:%"))).all()

    assert set(hub.write(work)) == {f"many:{number}" for number in range(1, count)}
    assert len(steps) < 50, "steps of SQLite for each image"
