"""COPY, ADD, WORKDIR."""

from sampan.builder.dockerfile import instructions as kinds
from sampan.builder.files.modes import parse_mode
from sampan.builder.files.remote_sources import CopySources
from sampan.builder.graph import Vertex
from sampan.builder.lower.stage import Lowering, resolve_path
from sampan.builder.ops.config import ConfigOp
from sampan.builder.ops.file import CopyOp, CopyPlan
from sampan.lib.web.url_secrets import redact_credentials


def lower_copy(lowering: Lowering, instruction: kinds.CopyInstruction, source: Vertex) -> None:
    """Add the vertex of a COPY or ADD; `source` is the context, or the vertex that --from names.

    Expands variables, and resolves the destination against WORKDIR. Raises InvalidChmod.
    """
    inline_names = {heredoc.word for heredoc in instruction.heredocs}
    destination = resolve_destination(
        lowering.expand(instruction.destination), lowering.config.WorkingDir
    )
    inline = []
    for heredoc in instruction.heredocs:
        body = lowering.expand_heredoc(heredoc.body) if heredoc.expand else heredoc.body
        inline.append((heredoc.name, body.encode("utf-8", "surrogateescape")))
    chown = lowering.expand(instruction.chown)
    chmod = lowering.expand(instruction.chmod)
    history_prefix = f"{instruction.keyword} "
    history_prefix += f"--chown={chown} " if chown else ""
    history_prefix += f"--chmod={chmod} " if chmod else ""
    origin = [f"--from={instruction.from_stage}"] if instruction.from_stage else []
    plan = CopyPlan(
        keyword=instruction.keyword,
        request=CopySources(
            sources=tuple(
                lowering.expand(name) for name in instruction.sources if name not in inline_names
            ),
            inline=tuple(inline),
            is_add=instruction.is_add,
            checksum=lowering.expand(instruction.checksum),
            keep_git_dir=instruction.keep_git_dir,
        ),
        destination=destination,
        chown=chown,
        chmod=chmod,
        change_mode=parse_mode(chmod) if chmod else None,
        unpack=instruction.unpack if instruction.is_add else False,
        parents=instruction.parents,
        excludes=tuple(lowering.expand(pattern) for pattern in instruction.excludes),
        linked=instruction.link,
        history_prefix=history_prefix,
        written_sources=redact_credentials(" ".join([*origin, *instruction.sources])),
    )
    op = CopyOp(plan, lowering.make_record(*lowering.shell), lowering.tools)
    lowering.add_step(op, source)


def resolve_destination(text: str, workdir: str) -> str:
    """Return the absolute, clean destination, which ends in "/" if it means a directory."""
    is_directory = text.endswith(("/", "/.")) or text in {".", ""}
    cleaned = resolve_path(workdir, text)
    return cleaned + "/" if is_directory and not cleaned.endswith("/") else cleaned


def lower_workdir(lowering: Lowering, instruction: kinds.Workdir) -> None:
    """Add a WORKDIR step to the stage: set the working directory and create it.

    The path is expanded, and resolved against the previous WORKDIR.
    """
    path = resolve_path(lowering.config.WorkingDir, lowering.expand(instruction.path))
    lowering.update_config(WorkingDir=path)
    record = lowering.make_record(*lowering.shell, f"#(nop) WORKDIR {path}")
    lowering.add_step(ConfigOp(record, lowering.tools, workdir=path))
