import msgspec

from sampan.server.routers.system import SystemRouter
from sampan.wire.system import Info


class Engine:
    def info(self):
        required = [field.encode_name for field in msgspec.structs.fields(Info) if field.required]
        return Info(**dict.fromkeys(required, ""))


async def test_info_has_the_fields_of_older_versions_and_causes_no_client_warning(serve):
    client = await serve(SystemRouter(system=Engine()).routes())
    for minor, filters in ((41, True), (48, False), (49, False), (50, None)):
        info = (await client.ask(f"GET /v1.{minor}/info")).json
        assert info.get("BridgeNfIptables") is filters
        assert ("Expected" in info["RuncCommit"]) is (minor < 49)
