"""kill -9 while clients push: what was acknowledged is there, uploads go on where they stood."""

import itertools
import os
import signal
import threading
from contextlib import suppress

from unit.hub.running import MANIFEST, descriptor, digest_of

CHUNK = 256 << 10
CHUNKS = 12


class Pusher(threading.Thread):
    """Pushes images until the hub is gone; knows what the hub has acknowledged."""

    def __init__(self, hub, number):
        super().__init__(name=f"team/app{number}")
        self._hub = hub
        self.first = threading.Event()
        self.digests = {}  # of blobs and manifests, by their paths
        self.upload = None  # location, content, acknowledged bytes

    def run(self):
        with suppress(OSError):
            for turn in itertools.count():
                self._push(f"t{turn}")
                self.first.set()
        self.first.set()

    def _push(self, tag):
        content = os.urandom(CHUNK * CHUNKS)
        location = self._hub.begin(self.name).headers["Location"]
        self.upload = (location, content, 0)
        for start in range(0, len(content), CHUNK):
            end = start + CHUNK
            span = f"{start}-{start + CHUNK - 1}"
            assert self._hub.patch(location, content[start:end], Content_Range=span).status == 202
            self.upload = (location, content, end)
        assert self._hub.finish(location, content).status == 201
        self.upload = None
        part = descriptor(content, "application/x")
        self.digests[f"blobs/{part['digest']}"] = part["digest"]
        image = {"schemaVersion": 2, "mediaType": MANIFEST, "config": part, "layers": [part]}
        self.digests[f"manifests/{tag}"] = self._hub.push_manifest(image, tag, self.name)


def test_kill_under_push_load(hub):
    for _ in range(2):
        pushers = [Pusher(hub, number) for number in range(4)]
        for pusher in pushers:
            pusher.start()
        for pusher in pushers:
            assert pusher.first.wait(60)
        hub.stop(signal.SIGKILL)
        for pusher in pushers:
            pusher.join(60)
        assert any(len(pusher.digests) > 1 for pusher in pushers)
        hub.start()
        for pusher in pushers:
            for path, digest in pusher.digests.items():
                assert digest_of(hub.get(f"/v2/{pusher.name}/{path}").body) == digest
            if pusher.upload:
                check_upload_goes_on(hub, pusher.name, *pusher.upload)
    said = hub.sampan("gc")
    assert said.stdout.startswith("removed: 0 blobs"), said


def check_upload_goes_on(hub, name, location, content, acknowledged):
    status = hub.get(location)
    if status.status != 404:  # else it was finished, and only the answer was lost
        last = int(status.headers["Range"].partition("-")[2])
        stands = last + 1 if last else 0
        assert stands >= acknowledged
        if rest := content[stands:]:
            span = f"{stands}-{len(content) - 1}"
            assert hub.patch(location, rest, Content_Range=span).status == 202
        assert hub.finish(location, content).status == 201
    assert hub.has_blob(content, name)
