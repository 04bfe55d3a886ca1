"""Artifacts are named by what they are, and what belongs to an image stands below it."""

import json

import pytest

from sampan.hub.repositories import kinds
from sampan.hub.repositories.attachments import read_kinds
from unit.hub.running import CONFIG, INDEX, LAYER, MANIFEST, descriptor
from unit.hub.whole import Tool, Visitor

HELM = "application/vnd.cncf.helm.config.v1+json"
SIGNING = "application/vnd.dev.cosign.simplesigning.v1+json"
EMPTY = "application/vnd.oci.empty.v1+json"
IN_TOTO = "application/vnd.in-toto+json"
BUNDLE = "application/vnd.dev.sigstore.bundle.v0.3+json"
SPDX = "https://spdx.dev/Document"
SLSA = "https://slsa.dev/provenance/v0.2"
PREDICATE = "in-toto.io/predicate-type"
INSPECT = "docker buildx imagetools inspect h/a:1"
SIGNED = f"sha256-{64 * 'a'}"


@pytest.mark.parametrize(
    ("artifact_type", "layers", "tag", "name"),
    [
        (CONFIG, [LAYER], "1", "image"),
        (HELM, ["application/vnd.cncf.helm.chart.content.v1.tar+gzip"], "1.0.0", "helm"),
        ("application/vnd.wasm.config.v0+json", ["application/wasm"], "1", "wasm"),
        (EMPTY, ["application/spdx+json"], "1", "sbom"),
        (EMPTY, ["text/plain"], "1", "artifact"),
        ("application/x-charts", ["text/plain"], "1", "artifact"),
        (CONFIG, [SIGNING], f"{SIGNED}.sig", "signature"),
        (CONFIG, ["application/vnd.dsse.envelope.v1+json"], f"{SIGNED}.att", "attestation"),
        (CONFIG, [], f"{SIGNED}.sbom", "sbom"),
        (CONFIG, [LAYER], "release.sig", "image"),
        ("application/vnd.cncf.notary.signature", ["application/jose+json"], "", "signature"),
    ],
)
def test_types(artifact_type, layers, tag, name):
    assert kinds.classify(artifact_type, layers, tag=tag).name == name


@pytest.mark.parametrize(
    ("kind", "given", "command"),
    [
        (kinds.HELM, {"tag": "1.0.0_2"}, "helm pull oci://h/a --version 1.0.0+2"),
        (kinds.SIGNATURE, {"subject": "sha256:1"}, "cosign verify --key cosign.pub h/a@sha256:1"),
        (kinds.SIGNATURE, {"tag": "x"}, "oras pull h/a:x"),
        (kinds.SBOM, {"digest": "sha256:2"}, "oras pull h/a@sha256:2"),
        (kinds.SBOM, {"tag": "1", "in_index": True}, INSPECT + " --format '{{ json .SBOM }}'"),
    ],
)
def test_commands(kind, given, command):
    assert kinds.format_pull_command(kind, "h/a", **given) == command


def test_attestations_are_identified_by_their_predicate_type():
    predicates = (SPDX, SLSA, SLSA, "https://own/1")
    layers = [
        {"mediaType": IN_TOTO, "annotations": {PREDICATE: predicate}} for predicate in predicates
    ]
    recognised = read_kinds(CONFIG, json.dumps({"layers": layers}).encode())
    assert [kind.name for kind in recognised] == ["sbom", "provenance", "attestation"]
    for predicate, name in (("https://sigstore.dev/cosign/sign/v1", "signature"), (SPDX, "sbom")):
        bundle = {"layers": [{"mediaType": BUNDLE}],
            "annotations": {"dev.sigstore.bundle.predicateType": predicate}}  # fmt: skip
        assert [kind.name for kind in read_kinds(BUNDLE, json.dumps(bundle).encode())] == [name]
    assert [kind.name for kind in read_kinds(BUNDLE, None)] == ["attestation"]
    assert [kind.name for kind in read_kinds("x/y", b"[1")] == ["artifact"]


class Pusher:
    def __init__(self, hub, name):
        self.docker = hub.docker(name, "alice")

    def blob(self, content, media_type, **annotations):
        self.docker.push_blob(content)
        return descriptor(content, media_type) | {"annotations": annotations}

    def put(self, reference, media_type=MANIFEST, **fields):
        document = {"schemaVersion": 2, "mediaType": media_type, **fields}
        self.docker.push_manifest(document, reference)
        return descriptor(json.dumps(document).encode(), media_type)


def test_a_chart_is_no_image(harbour):
    push = Pusher(harbour, "alice/chart")
    title = {"org.opencontainers.image.title": "<b>chart</b>.tgz"}
    chart = push.blob(b"tgz", "application/vnd.cncf.helm.chart.content.v1.tar+gzip", **title)
    push.put("1.2.0", config=push.blob(b'{"name":"chart"}', HELM), layers=[chart])
    visitor = Visitor(harbour)
    for page in ("", "/tags", "/tags/1.2.0"):
        command = f"helm pull oci://{harbour.address}/alice/chart --version 1.2.0"
        assert command in visitor.open(f"/r/alice/chart{page}")
        assert "docker pull" not in visitor.page
        assert "linux/unknown" not in visitor.page
    assert "&lt;b&gt;chart&lt;/b&gt;.tgz" in visitor.page
    shape = Tool(harbour).get("/v2/repositories/alice/chart/tags/1.2.0").json
    assert (shape["content_type"], shape["artifact_type"]) == ("helm", HELM)
    assert shape["images"][0]["os"] == "unknown"


def test_referrers_are_listed_below_their_image(harbour):
    push = Pusher(harbour, "alice/signed")
    config = push.blob(b'{"os":"linux","architecture":"amd64"}', CONFIG)
    nothing = push.blob(b'{"os":"","architecture":""}', CONFIG)
    image = push.put("", config=config, layers=[push.blob(b"layer", LAYER)])
    statements = [
        push.blob(predicate.encode(), IN_TOTO, **{PREDICATE: predicate})
        for predicate in (SPDX, SLSA)
    ]
    attestation = push.put("", config=nothing, layers=statements)
    attestation["platform"] = {"os": "unknown", "architecture": "unknown"}
    parts = [image | {"platform": {"os": "linux", "architecture": "amd64"}}, attestation]
    index = push.put("1.0", INDEX, artifactType=None, manifests=parts)
    signature = index["digest"].replace(":", "-") + ".sig"
    push.put(signature, config=nothing, layers=[push.blob(b"signed", SIGNING)])
    report = {"artifactType": "application/x-report", "config": push.blob(b"{}", EMPTY)}
    push.put("report", **report, layers=[push.blob(b"fine", "text/plain")], subject=image)

    visitor = Visitor(harbour)
    assert "/alice/signed:1.0</code>" in visitor.open("/r/alice/signed")
    assert signature not in visitor.page
    assert f"/tags/{signature}" not in visitor.open("/r/alice/signed/tags")
    assert "?attached=1" in visitor.page
    assert f"/tags/{signature}" in visitor.open("/r/alice/signed/tags?attached=1")
    visitor.open("/r/alice/signed/tags/1.0")
    where = f"127.0.0.1:{harbour.port}/alice/signed"
    assert f"cosign verify --key cosign.pub {where}@{index['digest']}" in visitor.page
    assert f"imagetools inspect {where}:1.0 --format" in visitor.page
    assert "application/x-report" in visitor.page
    rows = Tool(harbour).get("/v2/repositories/alice/signed/tags").json["results"]
    shapes = {row["name"]: row for row in rows}
    assert shapes[signature]["content_type"] == "signature"
    assert shapes["report"]["subject"] == image["digest"]
    below = [attachment["content_type"] for attachment in shapes["1.0"]["attached"]]
    assert below == ["signature", "sbom", "provenance"]
