"""The client of an engine's jobs. `rpc/jobs.py` lists the methods and their messages."""

import asyncio
from contextlib import closing

from sampan.client.api import Client, Hijacked
from sampan.client.buildkit.calls import ResponseMessage, run_grpc_call
from sampan.client.transport import dial
from sampan.errors import Unsupported
from sampan.rpc.calls import CallFailed
from sampan.rpc.jobs import JOBS_SERVICE
from sampan.wire.buildkit.common import Code
from sampan.wire.buildkit.protobuf import Message


def call_jobs(
    client: Client, method: str, request: Message, response_type: type[ResponseMessage]
) -> ResponseMessage:
    """Call a method, on a connection that speaks HTTP/2 from its first byte.

    Raises Unsupported if the engine has no jobs, CallFailed, and SessionLost if it disconnects.
    """
    responses: list[ResponseMessage] = []
    try:
        with closing(dial(client.endpoint)) as stream:
            hijacked = Hijacked(stream, b"", "")
            asyncio.run(
                run_grpc_call(
                    hijacked, JOBS_SERVICE + method, request, response_type, responses.append
                )
            )
    except CallFailed as error:
        if error.status.code == Code.UNIMPLEMENTED:
            raise Unsupported(
                "this engine does not support jobs: it is too old, or jobs are disabled"
            ) from error
        raise
    return responses[0]
