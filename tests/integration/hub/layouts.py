"""OCI layouts on disk, for skopeo to push."""

import json
import tarfile
from io import BytesIO
from pathlib import Path

from unit.hub.running import CONFIG, LAYER, MANIFEST, descriptor, digest_of


def make_tar(name: str, content: bytes) -> bytes:
    buffer = BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as out:
        info = tarfile.TarInfo(name)
        info.size = len(content)
        out.addfile(info, BytesIO(content))
    return buffer.getvalue()


def make_layout(folder: Path, *tars: bytes, tag: str = "1", gzip=None) -> None:
    """Write an image with one layer for each tar, compressed by `gzip` if that is given."""
    blobs = folder / "blobs/sha256"
    blobs.mkdir(parents=True)

    def keep(content: bytes, media_type: str) -> dict:
        (blobs / digest_of(content).removeprefix("sha256:")).write_bytes(content)
        return descriptor(content, media_type)

    plain = LAYER.removesuffix("+gzip")
    rootfs = {"type": "layers", "diff_ids": [digest_of(each) for each in tars]}
    config = {"os": "linux", "architecture": "amd64", "config": {}, "rootfs": rootfs}
    manifest = {
        "schemaVersion": 2,
        "mediaType": MANIFEST,
        "config": keep(json.dumps(config).encode(), CONFIG),
        "layers": [keep(gzip(each), LAYER) if gzip else keep(each, plain) for each in tars],
    }
    top = keep(json.dumps(manifest).encode(), MANIFEST)
    top["annotations"] = {"org.opencontainers.image.ref.name": tag}
    (folder / "index.json").write_text(json.dumps({"schemaVersion": 2, "manifests": [top]}))
    (folder / "oci-layout").write_text('{"imageLayoutVersion":"1.0.0"}')
