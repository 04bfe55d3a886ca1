"""The sources of candidates: the engine's objects by kind, and fixed lists.

An engine that can't be reached yields no candidates, because errors would disturb the shell.
"""

from sampan.cli.completion.sampan_sources import SAMPAN_SOURCES, Candidates
from sampan.cli.context import Context
from sampan.cli.type_hints import Any, Callable, Iterator
from sampan.errors import SampanError

SHELLS = ("bash", "zsh", "fish")
STACK_LABEL = "com.docker.stack.namespace"
STOPPED_STATES = ("created", "exited", "dead")


def _list_containers(context: Context, *, states: tuple[str, ...] = ()) -> Candidates:
    """Return the names of the containers in `states`, by default all, with image and status."""
    containers = context.client.get("/containers/json", [("all", "1")])
    return [
        (row["Names"][0].lstrip("/"), f"{row['Image']}, {row['Status']}")
        for row in containers
        if row["Names"] and (not states or row["State"] in states)
    ]


def _list_contexts(context: Context) -> Candidates:
    """Return "default" and each stored context's name, with their descriptions."""
    from sampan.cli.contexts import list_contexts

    contexts = [(stored.name, stored.description) for stored in list_contexts(context.directory)]
    return [("default", "The engine that DOCKER_HOST names"), *contexts]


def _list_images(context: Context) -> Candidates:
    """Return every image tag; one that ends in `:latest` is also offered without that."""
    names: list[str] = []
    for row in context.client.get("/images/json"):
        for tag in row.get("RepoTags") or ():
            names += [tag, tag.removesuffix(":latest")] if tag.endswith(":latest") else [tag]
    return [(name, "image") for name in names]


def _list_volumes(context: Context) -> Candidates:
    """Return each volume's name with its driver."""
    rows = context.client.get("/volumes").get("Volumes") or ()
    return [(row["Name"], row["Driver"]) for row in rows]


def _get_image(template: dict[str, Any]) -> str:
    """Return a task template's image without its digest, or ""."""
    return str(template.get("ContainerSpec", {}).get("Image", "")).partition("@")[0]


def _list_stacks(context: Context) -> Candidates:
    """Return the stack name of each service that has one; names may repeat."""
    label_sets = (row["Spec"].get("Labels") or {} for row in context.client.get("/services"))
    return [(labels[STACK_LABEL], "stack") for labels in label_sets if STACK_LABEL in labels]


def _make_api_source(
    path: str, describe: Callable[[Any], tuple[str, str]]
) -> Callable[[Context], Candidates]:
    """Return the source that has a word and a description for each object at an API path."""
    return lambda context: list(map(describe, context.client.get(path)))


def _describe_task(row: dict[str, Any]) -> tuple[str, str]:
    """Return a task's ID, and "IMAGE, STATE" as its description."""
    return row["ID"], f"{_get_image(row['Spec'])}, {row['Status']['State']}"


def _describe_service(row: dict[str, Any]) -> tuple[str, str]:
    """Return a service's name, and its image as its description."""
    return row["Spec"]["Name"], _get_image(row["Spec"]["TaskTemplate"])


def _list_signals(_context: Context) -> Candidates:
    import signal

    return [(member.name, "") for member in signal.Signals]


def _list_capabilities(_context: Context) -> Candidates:
    names = (
        "ALL AUDIT_CONTROL AUDIT_READ AUDIT_WRITE BLOCK_SUSPEND BPF CHECKPOINT_RESTORE CHOWN "
        "DAC_OVERRIDE DAC_READ_SEARCH FOWNER FSETID IPC_LOCK IPC_OWNER KILL LEASE LINUX_IMMUTABLE "
        "MAC_ADMIN MAC_OVERRIDE MKNOD NET_ADMIN NET_BIND_SERVICE NET_BROADCAST NET_RAW PERFMON "
        "SETFCAP SETGID SETPCAP SETUID SYSLOG SYS_ADMIN SYS_BOOT SYS_CHROOT SYS_MODULE SYS_NICE "
        "SYS_PACCT SYS_PTRACE SYS_RAWIO SYS_RESOURCE SYS_TIME SYS_TTY_CONFIG WAKE_ALARM"
    )
    return [(name, "") for name in names.split()]


SOURCES: dict[str, Callable[[Context], Candidates]] = {
    "capability": _list_capabilities,
    "config": _make_api_source("/configs", lambda row: (row["Spec"]["Name"], "")),
    "container": _list_containers,
    "context": _list_contexts,
    "image": _list_images,
    "network": _make_api_source("/networks", lambda row: (row["Name"], row["Driver"])),
    "node": _make_api_source(
        "/nodes", lambda row: (row["Description"]["Hostname"], row["Spec"]["Role"])
    ),
    "running": lambda context: _list_containers(context, states=("running", "paused")),
    "secret": _make_api_source("/secrets", lambda row: (row["Spec"]["Name"], "")),
    "service": _make_api_source("/services", _describe_service),
    "shell": lambda _: [(shell, "") for shell in SHELLS],
    "signal": _list_signals,
    "stack": _list_stacks,
    "stopped": lambda context: _list_containers(context, states=STOPPED_STATES),
    "task": _make_api_source("/tasks", _describe_task),
    "volume": _list_volumes,
    **SAMPAN_SOURCES,
}


def list_candidates(context: Context, kind: str) -> Iterator[tuple[str, str]]:
    """Yield word and description for each alternative of `kind`, keeping a trailing `:` or `=`.

    A kind that starts with `=` lists literal words. Unknown alternatives and failing sources are
    skipped.
    """
    if kind.startswith("="):
        yield from ((word, "") for word in kind[1:].split("|"))
        return
    for alternative in kind.split("|"):
        source = SOURCES.get(alternative.rstrip(":="))
        if source is None:
            continue
        try:
            candidates = source(context)
        except SampanError:
            continue
        for word, description in candidates:
            yield word + (alternative[-1] if alternative[-1] in ":=" else ""), description
