"""`convert --to kubernetes|ecs`: a Compose project as manifests for other orchestrators.

Manifests go to standard output or, one file each, into a directory. The report of what they can't
express goes to standard error and, in YAML, into comments. With `--strict` the exit status is 3 if
something was dropped.
"""

import sys
from contextlib import suppress
from pathlib import Path

from sampan.cli.command import Command, Exit
from sampan.cli.context import Context
from sampan.cli.type_hints import Callable
from sampan.compose.convert.ecs import convert_to_ecs
from sampan.compose.convert.kubernetes import convert_to_kubernetes
from sampan.compose.convert.report import (
    ConversionSource,
    format_documents,
    format_files,
    format_task_definition,
)
from sampan.compose.convert.source import load_source
from sampan.compose.load.load import LoadOptions
from sampan.compose.model.encode import to_json
from sampan.lib.text.flags import Flag, Flags

TARGETS = ("kubernetes", "ecs")
SERVICE_TYPES = ("LoadBalancer", "NodePort")
REPORT_FORMATS = ("text", "json")
SECRET_FILE_SUFFIX = "-secret.yaml"  # written with mode 0600  # noqa: S105 - not a password
DROPPED_STATUS = 3  # the exit status of --strict


def _make_choice_check(*choices: str) -> Callable[[str], str]:
    """Return a flag validator that raises ValueError for a value outside `choices`."""

    def check(text: str) -> str:
        if text not in choices:
            raise ValueError(f"must be one of {', '.join(choices)}")
        return text

    return check


def run_convert(context: Context, flags: Flags, names: list[str]) -> int:
    """Convert a Compose project to Kubernetes or ECS manifests, and report unconverted settings.

    Manifests go to stdout or the --output directory, and the report to stderr. Returns 3 if
    --strict is set and a setting was dropped, otherwise 0. Raises Exit without --to.
    """
    if not flags.get_text("to"):
        raise Exit(1, f"--to is required: one of {', '.join(TARGETS)}")
    source = _load_source(context, flags, names)
    if flags.get_text("to") == "ecs":
        definition, report = convert_to_ecs(source)
        combined = format_task_definition(definition)
        files = {f"{definition['family']}-taskdefinition.json": combined}
    else:
        service_type = flags.get_text("service-type")
        at_root = flags.get_bool("volumes-at-root")
        manifests, report = convert_to_kubernetes(
            source, service_type=service_type, volumes_at_root=at_root
        )
        combined = format_documents(manifests, report)
        files = format_files(manifests)
    if flags.get_text("output") == "-":
        context.out(combined)
    else:
        _write_files(context, flags.get_text("output"), files)
    lines = (
        [to_json(report.to_dicts())]
        if flags.get_text("report") == "json"
        else report.format_lines()
    )
    context.err("".join(f"{line}\n" for line in lines))
    return DROPPED_STATUS if flags.get_bool("strict") and report.is_lossy else 0


def _is_compose_file(arg: str) -> bool:
    """Return whether an argument names an existing YAML file, and so stands for `-f FILE`."""

    return arg.endswith((".yaml", ".yml")) and Path(arg).is_file()


def _load_source(context: Context, flags: Flags, names: list[str]) -> ConversionSource:
    """Load the Compose project and print its warnings. `names` are Compose files or services.

    Raises Exit if no service is selected.
    """

    files = [*flags.get_list("file"), *filter(_is_compose_file, names)]
    source = load_source(
        LoadOptions(
            files=files,
            project_directory=flags.get_text("project-directory"),
            project_name=flags.get_text("project-name"),
            env_files=flags.get_list("env-file"),
            profiles=flags.get_list("profile"),
            services=[name for name in names if not _is_compose_file(name)],
            environment=context.environment,
            stdin=sys.stdin.read() if "-" in files else None,
        )
    )
    for warning in source.project.warnings:
        context.err(f"warning: {warning}\n")
    if not source.project.services:
        raise Exit(1, "no service selected")
    return source


def _write_files(context: Context, output_dir: str, files: dict[str, str]) -> None:
    """Write the files into `output_dir`, creating it if necessary, and print their paths.

    Existing files are overwritten. Secret manifests get mode 0600 where that is permitted. Raises
    Exit on an I/O error.
    """
    directory = Path(output_dir)
    try:
        directory.mkdir(parents=True, exist_ok=True)
        for name, text in files.items():
            if name.endswith(SECRET_FILE_SUFFIX):
                (directory / name).touch(mode=0o600)
                # It may have existed with a wider mode. FAT and other users' files refuse chmod.
                with suppress(PermissionError):
                    (directory / name).chmod(0o600)
            (directory / name).write_text(text, encoding="utf-8")
            context.println(str(directory / name))
    except OSError as error:
        raise Exit(1, f"can't write to {output_dir}: {error.strerror}") from error


CONVERT = Command(
    run_convert,
    "--to kubernetes|ecs [OPTIONS] [FILE...] [SERVICE...]",
    max_args=None,
    description="Convert a Compose project to manifests for Kubernetes or Amazon ECS",
    flags=(
        Flag("--env-file list", "Specify an alternate environment file"),
        Flag("-f, --file list", "Compose configuration files"),
        Flag("-o, --output string", "Directory to write to, - for standard output", default="-"),
        Flag("--profile list", "Specify a profile to enable"),
        Flag("--project-directory string", "Specify an alternate working directory"),
        Flag("-p, --project-name string", "Project name"),
        Flag(
            "--report string",
            'Format of the report of unconverted settings, on standard error ("text", "json")',
            default="text",
            check=_make_choice_check(*REPORT_FORMATS),
        ),
        Flag(
            "--service-type string",
            'Kubernetes: Service type for published ports ("LoadBalancer", "NodePort")',
            default="LoadBalancer",
            check=_make_choice_check(*SERVICE_TYPES),
        ),
        Flag("--strict", "Exit with status 3 if anything was dropped"),
        Flag(
            "--to string",
            'What to convert to ("kubernetes", "ecs")',
            check=_make_choice_check(*TARGETS),
        ),
        Flag(
            "--volumes-at-root",
            "Kubernetes: mount claims at their root, not at their data subdirectory",
        ),
    ),
)
