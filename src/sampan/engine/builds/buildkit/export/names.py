"""The names of a built image, locally and in the registries that it is pushed to. Pure.

name=a,b                        local names, and names in their registries with push=true
push=true,push-by-digest=true   no tag, locally or in the registry; only the digest. Used to
                                push single-platform images that are joined later
name-canonical=true             a@DIGEST also refers to the image
dangling-name-prefix=p          p@DIGEST also refers to the image; with
                                danging-name-empty-only (BuildKit's own spelling), only if it
                                has no other name
store=false                     no local name
"""

from msgspec import Struct

from sampan.engine.builds.buildkit.export.attributes import is_disabled, is_enabled
from sampan.errors import InvalidArgument
from sampan.oci.reference import Reference, parse_reference
from sampan.wire.buildkit.control import Exporter


class ImageNaming(Struct, frozen=True):
    """The local and remote names of a built image.

    `tags` are local tags, and `digest_repositories` get a digest reference. An
    untagged name in `pushes` is pushed by digest.
    """

    tags: tuple[Reference, ...] = ()
    digest_repositories: tuple[str, ...] = ()
    pushes: tuple[Reference, ...] = ()

    @property
    def needs_digest(self) -> bool:
        """Return whether the manifest's digest is needed before the image gets its names."""
        return bool(self.digest_repositories) or any(push not in self.tags for push in self.pushes)

    @property
    def response_names(self) -> str:
        """The comma-separated names for the exporter response."""
        return ",".join(map(str, self.tags or self.pushes))


def list_names(exporter: Exporter) -> list[Reference]:
    """Return the exporter's names; `latest` is added to those without a tag."""
    return [name.with_default_tag() for name in _parse_names(exporter)]


def plan_naming(exporter: Exporter) -> ImageNaming:
    """Return the names that an image gets here and is pushed under.

    Raises InvalidArgument for an invalid name, a push without a name, or a tagged name pushed by
    digest.
    """
    requested = _parse_names(exporter)
    is_pushed = is_enabled(exporter, "push")
    if is_pushed and not requested:
        raise InvalidArgument("tag is needed when pushing to registry")
    names = tuple(name.with_default_tag() for name in requested)
    tags = () if is_disabled(exporter, "store") else names
    pushes = names if is_pushed else ()
    if is_pushed and is_enabled(exporter, "push-by-digest"):
        for name in requested:
            if name != name.without_tag():
                raise InvalidArgument(f"can't push tagged ref {name} by digest")
        tags = ()
        pushes = tuple(requested)
    return ImageNaming(tags, tuple(_list_repositories(exporter, requested)), pushes)


def _parse_names(exporter: Exporter) -> list[Reference]:
    """Parse the comma-separated image names in the exporter's `name` attribute."""
    return [parse_reference(name) for name in exporter.Attrs.get("name", "").split(",") if name]


def _list_repositories(exporter: Exporter, requested: list[Reference]) -> list[str]:
    """List the repositories in which the built image is also named by its digest.

    They come from `name-canonical` and `dangling-name-prefix`; there are none with `store=false`.
    """
    if is_disabled(exporter, "store"):
        return []
    repositories = (
        [name.name for name in requested] if is_enabled(exporter, "name-canonical") else []
    )
    prefix = exporter.Attrs.get("dangling-name-prefix", "")
    if prefix and not (requested and is_enabled(exporter, "danging-name-empty-only")):
        repositories.append(parse_reference(prefix).name)
    return list(dict.fromkeys(repositories))
