import msgspec

from sampan.server.routers.system import SystemRouter
from sampan.wire.system import Info


class Engine:
    def info(self):
        required = [one.encode_name for one in msgspec.structs.fields(Info) if one.required]
        return Info(**dict.fromkeys(required, ""))


async def test_info_has_the_members_of_older_versions_and_makes_no_client_warn(serve):
    client = await serve(SystemRouter(system=Engine()).routes())
    for minor, filters in ((41, True), (48, False), (49, False), (50, None)):
        found = (await client.ask(f"GET /v1.{minor}/info")).json
        assert found.get("BridgeNfIptables") is filters
        assert ("Expected" in found["RuncCommit"]) is (minor < 49)
