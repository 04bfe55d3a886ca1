"""Name a stack's secrets and configs after their content, so that each release keeps its own."""

import hmac

from sampan.errors import InvalidArgument
from sampan.swarm.control.files import LIMIT_BYTES, check_name
from sampan.swarm.control.revisions import check_content
from sampan.swarm.model import Config, Secret
from sampan.swarm.store.interface import NoQuorum
from sampan.swarm.store.tables import Tables
from sampan.wire.projects.stacks import StackFile

_DIGEST_LENGTH = 12


def name_file(tables: Tables, file: StackFile) -> str:
    """Return the name of the object with this prefix and content, or else an unused name.

    The hash is keyed, so a name does not help to guess a secret. Existing objects are found by
    their content, so neither a rotated key nor `secret update` confuses them.
    """
    if file.Kind not in LIMIT_BYTES:
        raise InvalidArgument(f'invalid kind "{file.Kind}": use secret or config')
    if tables.cluster is None:
        raise NoQuorum
    check_content(file.Data, file.Kind, LIMIT_BYTES[file.Kind])
    items = tables.all(Secret) if file.Kind == Secret.KIND else tables.all(Config)
    existing = {item.spec.Name: item.spec for item in items}
    for name in sorted(existing):
        spec = existing[name]
        prefix, _, digest = name.rpartition("-")
        templating = spec.Templating.Name if spec.Templating else ""
        is_same = (prefix, spec.Data, templating) == (file.Prefix, file.Data, file.Templating)
        if is_same and len(digest) == _DIGEST_LENGTH:
            return name
    key = tables.cluster.manager_token_secret.encode()
    text = f"{file.Prefix} {file.Templating} {file.Data}"
    while True:
        text = hmac.new(key, text.encode(), "sha256").hexdigest()
        name = f"{file.Prefix}-{text[:_DIGEST_LENGTH]}"
        if name not in existing:
            check_name(name)
            return name
