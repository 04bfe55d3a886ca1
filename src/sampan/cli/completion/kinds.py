"""The completion kinds of flag values. The command table defines the kinds of arguments.

A kind is a name in `sources.SOURCES`, `files`, `folders`, or alternatives such as
`image|container`. A trailing `:` or `=` means that the word continues after that character.
"""

# Flag -> kind of its value. VALUE_KINDS_BY_COMMAND overrides this for specific subcommands.
VALUE_KINDS: dict[str, str] = {
    "availability": "=active|pause|drain",
    "backup": "backup",
    "ca-cert": "files",
    "ca-key": "files",
    "cap-add": "capability",
    "cap-drop": "capability",
    "cgroupns": "=host|private",
    "cidfile": "files",
    "compose-file": "files",
    "config": "folders",
    "config-add": "config",
    "config-rm": "config",
    "context": "context",
    "endpoint-mode": "=vip|dnsrr",
    "env-file": "files",
    "file": "files",
    "health-on-failure": "=none|kill|restart|stop",
    "image": "image",
    "input": "files",
    "ipc": "=none|private|shareable|host",
    "key-file": "files",
    "label-file": "files",
    "link": "container",
    "log-driver": "=json-file|local|none",
    "log-level": "=debug|info|warn|error|fatal",
    "net": "network",
    "network": "network",
    "network-add": "network",
    "network-rm": "network",
    "output": "files",
    "pid": "=host",
    "pull": "=always|missing|never",
    "resolve-image": "=always|changed|never",
    "restart": "=no|on-failure|always|unless-stopped",
    "restart-condition": "=none|on-failure|any",
    "role": "=worker|manager",
    "rollback-failure-action": "=pause|continue",
    "rollback-order": "=start-first|stop-first",
    "runtime": "=crun|runc",
    "secret": "secret",
    "secret-add": "secret",
    "secret-rm": "secret",
    "signal": "signal",
    "stop-signal": "signal",
    "template-driver": "=golang",
    "tlscacert": "files",
    "tlscert": "files",
    "tlskey": "files",
    "tmpfs": "folders",
    "type": "=container|image|network|volume",
    "update-failure-action": "=pause|continue|rollback",
    "update-order": "=start-first|stop-first",
    "userns": "=host",
    "uts": "=host",
    "volume": "volume:|files",
    "volumes-from": "container",
    "workdir": "folders",
}


VALUE_KINDS_BY_COMMAND: dict[tuple[str, str], str] = {
    ("convert", "report"): "=text|json",
    ("convert", "service-type"): "=LoadBalancer|NodePort",
    ("convert", "to"): "=kubernetes|ecs",
    ("service create", "config"): "config",
    ("service create", "mode"): "=replicated|global|replicated-job|global-job",
    ("build", "secret"): "",
    ("backup", "exclude"): "volume|files",
    ("backup", "include"): "files",
    ("backup", "to"): "folders",
    ("backup files", "from"): "folders",
    ("backup ls", "from"): "folders",
    ("backup test", "from"): "folders",
    ("compose", "project-name"): "project",
    ("job create", "concurrency"): "=forbid|queue",
    ("job create", "missed-fires"): "=one|skip",
    ("job rm", "runs"): "=keep|remove|remove-finished",
    ("restore", "as"): "files",
    ("restore", "dump"): "dump",
    ("restore", "from"): "folders",
    ("restore", "project"): "project|saved-project",
    ("socket create", "for"): "level",
}
# Flags that are not completed after --from.
DEFAULT_REPOSITORY_FLAGS = ("backup", "dump", "project")


def get_value_kind(command_name: str, flag: str) -> str:
    """Return the kind of a flag's value. `command_name` is "" for global flags."""
    return VALUE_KINDS_BY_COMMAND.get((command_name, flag), VALUE_KINDS.get(flag, ""))
