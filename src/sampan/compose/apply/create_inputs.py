"""The inputs of a container's create request that come from the engine, not from the project."""

from collections.abc import Mapping, Sequence

from sampan.lib.records import LightRecord


class Inherited(LightRecord, frozen=True, kw_only=True):
    """A volume of the container that is replaced: `source` is its name, or a host path."""

    target: str
    type: str
    source: str
    read_only: bool = False


class CreateInputs(LightRecord, frozen=True, kw_only=True):
    """The inputs of a create request besides the project.

    `links` are names of containers by service. `image` is the image's id, `image_volumes` the paths
    it declares. `replaces` names the container whose place this one takes, and `slug` marks a
    one-off container. `aliases` says whether the service's names on its networks lead to it.
    """

    number: int = 1
    slug: str = ""
    name: str = ""
    config_hash: str = ""
    image: str = ""
    image_volumes: frozenset[str] = frozenset()
    inherited: Sequence[Inherited] = ()
    links: Mapping[str, Sequence[str]] = {}
    replaces: str = ""
    aliases: bool = True
