import pytest
from msgspec.structs import replace

from sampan.engine.containers.record import ROLE_START_FIRST, ReplacementState
from sampan.engine.trash.container_trash import ContainerTrashAdapter
from sampan.engine.trash.rules import find_client, removing_for
from sampan.wire.containers import HostSettings
from unit.engine.containers.samples import container

ORDINARY = container()
HALF = replace(ORDINARY, replacement=ReplacementState(ROLE_START_FIRST, ORDINARY.id, "box"))
PASSING = container(host=HostSettings(AutoRemove=True))


@pytest.mark.parametrize(("removed", "client"), [(ORDINARY, "ann"), (HALF, "ann"), (PASSING, "")])
def test_anonymous_volumes_go_to_the_trash_also_with_a_hidden_update_container(
    shared, removed, client
):
    keeper = ContainerTrashAdapter(**shared, trash=None, volumes=None)
    with removing_for("ann"), keeper.retain_volumes(removed):
        assert find_client({}) == client
