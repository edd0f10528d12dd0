"""Holds more calls open by xDS than gRPC allows by default, and prints how many succeed.

Argument: the address of a node."""

import asyncio
import json
import os
import sys
from urllib.request import Request, urlopen

import grpc

CALLS = 1_200


def register(node: str, port: int) -> None:
    instance = {"id": "slow-1", "name": "slow", "url": f"grpc://127.0.0.1:{port}", "ttl_ms": 600_000}
    headers = {"content-type": "application/json"}
    urlopen(Request(f"http://{node}/api/services/register", json.dumps(instance).encode(), headers), timeout=60).close()


async def main(node: str) -> None:
    source = {"server_uri": node, "channel_creds": [{"type": "insecure"}], "server_features": ["xds_v3"]}
    os.environ["GRPC_XDS_BOOTSTRAP_CONFIG"] = json.dumps({"xds_servers": [source], "node": {"id": "caller-1"}})
    arrived: list[bytes] = []
    all_open = asyncio.Event()

    async def wait(request: bytes, _: object) -> bytes:
        arrived.append(request)
        if len(arrived) == CALLS:
            all_open.set()
        await all_open.wait()
        return request

    # Otherwise the server itself drops calls if more than 1,000 wait for a handler.
    server = grpc.aio.server(options=[("grpc.server.max_pending_requests", 2 * CALLS)])
    methods = {"Wait": grpc.unary_unary_rpc_method_handler(wait)}
    server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler("slow", methods)])
    register(node, server.add_insecure_port("127.0.0.1:0"))
    await server.start()
    try:
        async with grpc.aio.insecure_channel("xds:///slow") as channel:
            await channel.channel_ready()
            call = channel.unary_unary("/slow/Wait")
            answers = await asyncio.gather(*(call(b"x", timeout=60) for _ in range(CALLS)))
            print(f"{answers.count(b'x')} calls were open at once")
    finally:
        await server.stop(grace=None)


if __name__ == "__main__":
    asyncio.run(main(sys.argv[1]))
