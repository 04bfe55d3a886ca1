"""Parsers for service flag values: ports, networks, secrets, configs and preferences.

Each function parses one value and returns its API representation. A ValueError becomes the error
message. `-p` accepts the short syntax, including ranges, and the long syntax.
"""

from sampan.cli.type_hints import Document
from sampan.errors import InvalidArgument
from sampan.lib.text.csvfields import split_fields

DEFAULT_FILE_MODE = 0o444
LABEL_FIELD = "Note"  # temporary port field: the label that will list the port
KEEP_SOURCE_LABEL = "org.sampan.keep-source"
PROXY_PROTOCOL_LABEL = "org.sampan.proxy-protocol"
_INVALID_PAIR_MESSAGE = "invalid field '{}' must be a key=value pair"
_PROTOCOLS = frozenset({"tcp", "udp", "sctp"})


def _parse_pairs(text: str) -> list[tuple[str, str]]:
    """Split `key=value,...` into stripped pairs with lower-case keys; each field needs a "="."""
    pairs = []
    for field in split_fields(text):
        key, equals, value = field.partition("=")
        if not equals:
            raise ValueError(_INVALID_PAIR_MESSAGE.format(field))
        pairs.append((key.strip().lower(), value.strip()))
    return pairs


def parse_ports(text: str) -> list[Document]:
    """Parse one `--publish` into ports; a range gives several.

    The short syntax uses ingress mode, and omits `PublishedPort` if no host port is given. Raises
    ValueError for a malformed value or a host IP address.
    """
    if "=" in text:
        return [_parse_long_port(text)]
    from sampan.cli.runflags.ports import parse_published

    try:
        pairs = parse_published(text)
    except InvalidArgument as error:
        raise ValueError(error.message) from error
    ports = []
    for container, binding in pairs:
        if binding["HostIp"]:
            raise ValueError("hostip is not supported")
        target, _, protocol = container.partition("/")
        first, _, last = binding["HostPort"].partition("-")
        port = {"Protocol": protocol, "TargetPort": int(target), "PublishMode": "ingress"}
        numbers = range(int(first), int(last or first) + 1) if first else ()
        ports += [port | {"PublishedPort": number} for number in numbers] or [port]
    return ports


def _parse_long_port(text: str) -> Document:
    """Parse `--publish`'s long form, `published=80,target=8080,...`, to a port.

    Only `target` is required; the defaults are tcp and ingress. Either `source=keep` or
    `proxy-protocol` may be given, which stores a label name under LABEL_FIELD.
    """
    port: Document = {"Protocol": "tcp", "PublishMode": "ingress"}
    for key, value in _parse_pairs(text.lower()):
        if key == "protocol":
            if value not in _PROTOCOLS:
                raise ValueError(f"invalid protocol value '{value}' for --publish")
            port["Protocol"] = value
        elif key == "mode":
            if value not in {"ingress", "host"}:
                raise ValueError(
                    f"invalid publish mode value ({value}): must be either 'ingress' or 'host'"
                )
            port["PublishMode"] = value
        elif key in {"source", "proxy-protocol"} and LABEL_FIELD in port:
            raise ValueError(
                "source and proxy-protocol are mutually exclusive: "
                "both pass on the client's address"
            )
        elif key == "source":
            if value != "keep":
                raise ValueError(f"invalid source value ({value}): must be 'keep'")
            port[LABEL_FIELD] = KEEP_SOURCE_LABEL
        elif key == "proxy-protocol":
            if value not in {"v1", "v2"}:
                raise ValueError(f"invalid proxy-protocol value ({value}): must be 'v1' or 'v2'")
            port[LABEL_FIELD] = f"{PROXY_PROTOCOL_LABEL}.{value}"
        elif key in {"target", "published"}:
            if not value.isdecimal() or int(value) > 0xFFFF:
                raise ValueError(f"invalid {key} port ({value}): value must be an integer")
            port["TargetPort" if key == "target" else "PublishedPort"] = int(value)
        else:
            raise ValueError(f"invalid field key: {key}")
    if "TargetPort" not in port:
        raise ValueError("missing mandatory field 'target'")
    _check_source_options(port)
    return port


def _check_source_options(port: Document) -> None:
    """Raise ValueError if `source=keep` or `proxy-protocol` doesn't fit mode and protocol."""
    is_ingress = port["PublishMode"] == "ingress"
    protocol = port["Protocol"]
    if port.get(LABEL_FIELD) == KEEP_SOURCE_LABEL and (not is_ingress or protocol == "sctp"):
        raise ValueError(
            "source=keep requires mode=ingress and tcp or udp; "
            "mode=host already preserves the client's address"
        )
    if port.get(LABEL_FIELD, KEEP_SOURCE_LABEL) != KEEP_SOURCE_LABEL and (
        not is_ingress or protocol != "tcp"
    ):
        raise ValueError(
            "proxy-protocol requires mode=ingress and tcp; "
            "mode=host already preserves the client's address"
        )


def parse_service_network(text: str) -> Document:
    """Parse a `--network` value to `{"Target", "Aliases", "DriverOpts"}`, omitting empty fields.

    Other options, such as `ip`, are ignored. Raises InvalidArgument if the name is empty.
    """
    from sampan.cli.runflags.networks import parse_network

    network = parse_network(text)
    if not network.name.strip():
        raise InvalidArgument("invalid network name or ID: value is empty")
    document: Document = {"Target": network.name}
    if network.aliases:
        document["Aliases"] = network.aliases
    if network.driver_opts:
        document["DriverOpts"] = network.driver_opts
    return document


def parse_file_reference(text: str) -> Document:
    """Parse a secret's or config's name, or `source=..,target=..,uid=..,gid=..,mode=0400`.

    Returns a dict with these five keys. The target defaults to the source, the owner to "0" and the
    mode to 0444. `src` and `dst` are aliases. Raises ValueError for an unknown key, an invalid mode
    or a missing source.
    """
    reference: Document = {
        "source": "",
        "target": "",
        "uid": "0",
        "gid": "0",
        "mode": DEFAULT_FILE_MODE,
    }
    if text and "=" not in text and "," not in text:
        reference["source"] = reference["target"] = text
        return reference
    for key, value in _parse_pairs(text):
        name = {"src": "source", "dst": "target"}.get(key, key)
        if name == "mode":
            reference["mode"] = _parse_mode(value)
        elif name in reference:
            reference[name] = value
        else:
            raise ValueError(f"invalid field in secret request: {key}")
    if not reference["source"]:
        raise ValueError("source is required")
    reference["target"] = reference["target"] or reference["source"]
    return reference


def _parse_mode(text: str) -> int:
    """Parse an octal file mode. Raises ValueError.

    Docker reads a mode without a leading 0 as decimal, so 256 means 0400. Such a mode is rejected
    if, read as octal, it grants the group or others a permission that the owner does not have.
    """
    try:
        mode = int(text, 8)
    except ValueError as error:
        raise ValueError(f"invalid mode specified: {text}") from error
    owner_bits = (mode >> 6) & 0o7
    other_bits = (mode >> 3 | mode) & 0o7
    if not text.startswith("0") and other_bits & ~owner_bits:
        raise ValueError(f"ambiguous mode {text}: write it in octal with a leading 0, like 0400")
    return mode


def parse_preference(text: str) -> Document:
    """Parse `spread=LABEL` to `{"Spread": {"SpreadDescriptor": LABEL}}`; reject anything else."""
    pairs = _parse_pairs(text)
    if len(pairs) != 1:
        raise ValueError("each flag takes one placement preference")
    key, value = pairs[0]
    if key != "spread":
        raise ValueError(f"unsupported placement preference {key} (only spread is supported)")
    return {"Spread": {"SpreadDescriptor": value}}


def parse_command(text: str) -> list[str]:
    """Split a command into arguments. A backslash escapes any character outside single quotes.

    Raises ValueError for an unclosed quote or a trailing backslash.
    """
    args = []
    arg: str | None = None
    quote = ""
    characters = iter(text)
    for character in characters:
        if character == "\\" and quote != "'":
            escaped = next(characters, None)
            if escaped is None:
                raise ValueError("EOF found after escape character")
            arg = (arg or "") + escaped
        elif character == quote:
            quote = ""
        elif not quote and character in "'\"":
            quote = character
            arg = arg or ""
        elif quote or character not in " \t\r\n":
            arg = (arg or "") + character
        elif arg is not None:
            args.append(arg)
            arg = None
    if quote:
        raise ValueError("EOF found when expecting closing quote")
    return args if arg is None else [*args, arg]


def check_removed_port(text: str) -> str:
    """Return a `--publish-rm` value unchanged if it is well-formed."""
    parse_ports(text)
    return text


def parse_generic_resource(text: str) -> Document:
    """Parse `KIND=COUNT` to a discrete generic resource.

    Raises ValueError if the value is malformed, and InvalidArgument if COUNT is not a non-negative
    integer.
    """
    kind, equals, value = text.partition("=")
    if not equals or not kind:
        raise ValueError(
            f"could not parse GenericResource: incorrect term {text}, missing '=' "
            "or malformed expression"
        )
    if not value.isdecimal():
        raise InvalidArgument(
            "invalid generic-resource request `" + text + "`, Named Generic Resources "
            "is not supported for service create or update"
        )
    return {"DiscreteResourceSpec": {"Kind": kind, "Value": int(value)}}


def parse_host(text: str) -> str:
    """Convert NAME:ADDRESS to "ADDRESS NAME", the format of a hosts file."""
    from sampan.cli.runflags.checks import parse_extra_host

    name, _, address = parse_extra_host(text).partition(":")
    return f"{address} {name}"


def parse_removed_host(text: str) -> str:
    """Convert NAME:ADDRESS like `parse_host`; keep a bare NAME, which means all its addresses."""
    return parse_host(text) if ":" in text or "=" in text else text


def parse_credential_spec(text: str) -> Document:
    """Parse `config://`, `file://` or `registry://VALUE` to `{"Config", "File", "Registry"}`.

    The two unused fields are empty strings.
    """
    kinds = {"config": "Config", "file": "File", "registry": "Registry"}
    kind, separator, value = text.partition("://")
    if not separator or kind not in kinds:
        raise ValueError(
            "invalid credential spec: value must be prefixed with config://, file://, "
            "or registry://"
        )
    return {name: value if name == kinds[kind] else "" for name in kinds.values()}
