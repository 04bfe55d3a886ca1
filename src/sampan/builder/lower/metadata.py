"""ARG, ENV, LABEL, MAINTAINER, EXPOSE, VOLUME, USER, STOPSIGNAL, ONBUILD."""

import re

from sampan.builder.dockerfile import instructions as kinds
from sampan.builder.lower.stage import Lowering, format_environment, parse_environment
from sampan.errors import InvalidArgument
from sampan.runtime.signals import parse_signal
from sampan.wire.portspec import PROTOCOLS, parse_port_range

_PORT = re.compile(r"(?:.*:)?(?P<range>[^:/]*)(?:/(?P<proto>.*))?")


class InvalidExposedPort(InvalidArgument):
    def __init__(self, text: str) -> None:
        super().__init__(f"Invalid containerPort: {text}")


class InvalidProtocol(InvalidArgument):
    def __init__(self, text: str) -> None:
        super().__init__(f"Invalid proto: {text}")


def lower_arg(lowering: Lowering, instruction: kinds.Arg) -> None:
    """Add an ARG step to the stage, declaring its build arguments.

    Names and defaults are expanded in order. The history shows the defaults, not the client's
    values.
    """
    texts = []
    for name, default in instruction.names:
        name = lowering.expand(name)
        value = None if default is None else lowering.expand(default)
        lowering.scope.declare(name, value)
        texts.append(name if value is None else f"{name}={value}")
    lowering.add_config_step(f"ARG {' '.join(texts)}")


def lower_env(lowering: Lowering, instruction: kinds.Env) -> None:
    """Add the vertex of an ENV; all its values see the variables from before the line.

    Each name overrides an earlier ARG of the same name.
    """
    variables = parse_environment(lowering.config)
    pairs = [(lowering.expand(name), lowering.expand(value)) for name, value in instruction.pairs]
    variables.update(pairs)
    for name, _ in pairs:
        lowering.scope.values.pop(name, None)  # ENV overrides an earlier ARG
    lowering.update_config(Env=format_environment(variables))
    lowering.add_config_step("ENV " + " ".join(f"{name}={value}" for name, value in pairs))


def lower_label(lowering: Lowering, instruction: kinds.Label) -> None:
    """Add a LABEL step to the stage, merging its labels into the image config.

    Names and values are expanded, unless the instruction is `literal`.
    """
    pairs = instruction.pairs
    if not instruction.literal:
        pairs = tuple((lowering.expand(name), lowering.expand(value)) for name, value in pairs)
    lowering.update_config(Labels={**(lowering.config.Labels or {}), **dict(pairs)})
    lowering.add_config_step("LABEL " + " ".join(f"{name}={value}" for name, value in pairs))


def lower_maintainer(lowering: Lowering, instruction: kinds.Maintainer) -> None:
    """Add a MAINTAINER step to the stage, setting the image's author."""
    lowering.author = instruction.author  # as written: not expanded or unquoted
    lowering.add_config_step(f"MAINTAINER {lowering.author}")


def lower_expose(lowering: Lowering, instruction: kinds.Expose) -> None:
    """Add an EXPOSE step to the stage, adding its ports to the image config.

    Variables and port ranges are expanded. Raises InvalidProtocol, InvalidExposedPort.
    """
    words = [word for text in instruction.ports for word in lowering.expand_words(text)]
    ports = dict(lowering.config.ExposedPorts or {})
    ports.update({port: {} for word in words for port in parse_ports(word)})
    lowering.add_config_step(f"EXPOSE {' '.join(sorted(words))}", ExposedPorts=ports)


def parse_ports(text: str) -> list[str]:
    """Expand `80`, `53/udp` or `1000-1002` to ports with protocols; a host part is dropped.

    The default protocol is tcp. Raises InvalidProtocol, InvalidExposedPort.
    """
    match = _PORT.fullmatch(text)
    assert match is not None
    proto = (match["proto"] or "tcp").lower()
    if proto not in PROTOCOLS:
        raise InvalidProtocol(proto)
    try:
        low, high = parse_port_range(match["range"])
    except ValueError as error:
        raise InvalidExposedPort(match["range"]) from error
    return [f"{number}/{proto}" for number in range(low, high + 1)]


def lower_volume(lowering: Lowering, instruction: kinds.VolumeInstruction) -> None:
    """Add a VOLUME step to the stage, adding its paths to the image config.

    Raises InvalidArgument if a path is blank after expansion.
    """
    paths = [lowering.expand(path).strip() for path in instruction.paths]
    if not all(paths):
        raise InvalidArgument("VOLUME specified can not be an empty string")
    volumes = dict(lowering.config.Volumes or {})
    volumes.update({path: {} for path in paths})
    lowering.add_config_step(f"VOLUME [{' '.join(paths)}]", Volumes=volumes)


def lower_user(lowering: Lowering, instruction: kinds.UserInstruction) -> None:
    """Add a USER step to the stage, setting the user in the image config."""
    user = lowering.expand(instruction.user)
    lowering.add_config_step(f"USER {user}", User=user)


def lower_stop_signal(lowering: Lowering, instruction: kinds.StopSignal) -> None:
    """Add a STOPSIGNAL step to the stage, validating the signal and setting it in the config."""
    signal = lowering.expand(instruction.signal)
    parse_signal(signal)
    lowering.add_config_step(f"STOPSIGNAL {signal}", StopSignal=signal)


def lower_onbuild(lowering: Lowering, instruction: kinds.OnBuild) -> None:
    """Add an ONBUILD step to the stage, appending its trigger to the image config."""
    lowering.update_config(OnBuild=[*(lowering.config.OnBuild or ()), instruction.expression])
    lowering.add_config_step(f"ONBUILD {instruction.expression}")
