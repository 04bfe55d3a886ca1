"""What BuildKit's clients are told of this engine before they build."""

import asyncio

from sampan.engine.builds.buildkit.worker import WorkerDescription
from sampan.engine.builds.cache_usage import CacheRecord
from sampan.server.grpc.services import BuildServices
from sampan.wire.buildkit.control import DiskUsageRequest, DiskUsageResponse, ListWorkersResponse
from sampan.wire.buildkit.gateway import PongResponse
from sampan.wire.buildkit.protobuf import decode, encode


class Stream:
    def __init__(self, message):
        self.headers = {}
        self._message = message

    async def receive(self):
        return self._message

    async def send(self, message):
        self.sent = message


class Cache:
    async def list_records(self):
        facts = {"in_use": False, "size_bytes": 1, "created_ns": 1, "used_ns": 1, "uses": 0}
        return [
            CacheRecord(id=kind, kind=kind, description="", shared=False, **facts)
            for kind in ("regular", "exec.cachemount")
        ]


def ask(method, message=b"", gateways=("172.17.0.1", "fd00::1")):
    worker = WorkerDescription(lambda: gateways)
    services = BuildServices(solves=None, bridge=None, cache=Cache(), worker=worker)
    stream = Stream(message)
    asyncio.run(services.methods()[method](stream))
    return stream.sent


def test_the_worker_info_has_the_fields_that_clients_expect():
    worker = decode(ListWorkersResponse, ask("/moby.buildkit.v1.Control/ListWorkers")).record[0]
    assert worker.Labels["org.mobyproject.buildkit.worker.moby.host-gateway-ip"] == "172.17.0.1"
    assert worker.Labels["org.mobyproject.buildkit.worker.snapshotter"]


def test_capabilities():
    pong = decode(PongResponse, ask("/moby.buildkit.v1.frontend.LLBBridge/Ping"))
    assert {"reference.output", "gateway.evaluate"} <= {
        capability.ID for capability in pong.FrontendAPICaps
    }
    assert "gc.freespacefilter" in {capability.ID for capability in pong.LLBCaps}


def test_disk_usage_by_filter():
    request = encode(DiskUsageRequest(["type==exec.cachemount"]))
    response = decode(DiskUsageResponse, ask("/moby.buildkit.v1.Control/DiskUsage", request))
    assert [record.ID for record in response.record] == ["exec.cachemount"]
