"""`scripts/settings-page`: the tables of docs/reference/settings.md, made of the list of settings.

scripts/settings-page            to standard output
scripts/settings-page --write    into the page, between its two marks
"""

import json
import sys
from collections.abc import Iterator
from pathlib import Path

from sampan.daemon.configuration.builder_config import BuilderConfig
from sampan.daemon.configuration.config import SETTINGS, DaemonConfig
from sampan.daemon.configuration.settings import Setting, SettingKind

PAGE = Path(__file__).parents[2] / "docs" / "reference" / "settings.md"
BEGIN = "<!-- made by scripts/settings-page -->"
END = "<!-- end -->"

SECTIONS = {  # the field that each begins with
    "config_file": "The process",
    "hosts": "The API",
    "bridge": "Networks",
    "default_runtime": "Containers",
    "insecure_registries": "Registries and builds",
    "swarm_default_advertise_addr": "Swarm",
}
EXAMPLES = {  # of what no word describes, as daemon.json has it
    SettingKind.SWITCHES: {"buildkit": True},
    SettingKind.RUNTIMES: {"runsc": {"path": "/usr/bin/runsc", "runtimeArgs": ["--debug"]}},
    SettingKind.POOLS: [{"base": "10.10.0.0/16", "size": 24}],
    SettingKind.ULIMITS: {"nofile": {"Soft": 1024, "Hard": 2048}},
    SettingKind.OPTIONS: {"bridge": {"com.docker.network.driver.mtu": "1400"}},
    SettingKind.BUILDER: {
        "max-parallelism": 4,
        "gc": {"enabled": True, "defaultKeepStorage": "10GB"},
    },
    SettingKind.REGISTRIES: {"docker.elastic.co": {"mirrors": ["https://mirror.example"]}},
    SettingKind.MAP: {"max-size": "50m"},
}


def _default(value: object) -> str:
    if isinstance(value, bool):
        return str(value).lower()
    if not value or value == BuilderConfig():
        return ""
    return f"`{' '.join(value) if isinstance(value, tuple) else value}`"


def _name(setting: Setting) -> str:
    """Return the key, with the flag where that is spelled differently."""
    names = [setting.key] if setting.key else []
    if setting.flag and setting.flag != setting.key:
        names.append(f"--{setting.flag}")
    return ", ".join(f"`{name}`" for name in names) + (r" \*" if setting.live else "")


def lines() -> Iterator[str]:
    yield from (
        "",
        "Each key is also a flag (`--data-root`), unless the table lists a different flag.",
    )
    for setting in SETTINGS:
        if setting.field in SECTIONS:
            yield from ("", f"## {SECTIONS[setting.field]}", "")
            yield from ("| key | default | meaning |", "|---|---|---|")
        about = setting.description + ("" if setting.flag else " (no flag)")
        if setting.kind in EXAMPLES and (
            setting.kind is not SettingKind.MAP or "log" in setting.key
        ):
            about += f": `{json.dumps(EXAMPLES[setting.kind])}`"
        elif setting.kind is SettingKind.LIST:
            about += " (a list)"
        default = _default(getattr(DaemonConfig(), setting.field))
        yield f"| {_name(setting)} | {default} | {about} |".replace("|  |", "| |")


def made() -> str:
    return "\n".join([BEGIN, *lines(), "", END])


def main() -> None:
    if sys.argv[1:] == ["--write"]:
        before, _, rest = PAGE.read_text().partition(BEGIN)
        PAGE.write_text(before + made() + rest.partition(END)[2])
    else:
        sys.stdout.write(made() + "\n")


if __name__ == "__main__":
    main()
