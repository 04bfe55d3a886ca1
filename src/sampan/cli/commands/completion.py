"""`completion SHELL` prints the completion script, which calls `__complete` for candidates."""

import sys

from sampan.cli.command import Command, Exit
from sampan.cli.completion.sources import SHELLS
from sampan.cli.context import Context
from sampan.cli.context import Context as Connected
from sampan.cli.main import GLOBAL_FLAGS, find_tls_files, read_host
from sampan.errors import SampanError
from sampan.lib.text.flags import Flags, parse

_HELP = f"""Generate a shell completion script: {", ".join(SHELLS)}.

  bash:  source <(sampan completion bash)
         for all users: sampan completion bash > /etc/bash_completion.d/sampan
  zsh:   source <(sampan completion zsh)    (after compinit)
         for all users: sampan completion zsh > /usr/share/zsh/vendor-completions/_sampan
  fish:  sampan completion fish | source
         permanently: sampan completion fish > ~/.config/fish/completions/sampan.fish"""


def run_completion(context: Context, _flags: Flags, args: list[str]) -> None:
    """Print the completion script for the shell in `args[0]`. Raises Exit if unsupported."""
    from sampan.cli.completion.scripts import SCRIPTS

    shell = args[0]
    if shell not in SCRIPTS:
        raise Exit(1, f"unsupported shell {shell!r}: must be one of {', '.join(SHELLS)}")
    context.out(SCRIPTS[shell])


def run_complete(context: Context, _flags: Flags, args: list[str]) -> None:
    """Print the completion candidates for the last word, one per line.

    Global flags among the words select the engine. On a SampanError, prints nothing and succeeds.
    """
    from sampan.cli.completion.line import complete, extract_global_flags

    args = args or [""]
    try:
        global_flags, _ = parse(GLOBAL_FLAGS, extract_global_flags(GLOBAL_FLAGS, args[:-1]))
        completion_context = Connected(
            context.environment,
            host=read_host(global_flags) or context.host,
            context_flag=global_flags.get_text("context"),
            tls=find_tls_files(global_flags, context.environment),
            config_dir=global_flags.get_text("config"),
        )
        completion = complete(completion_context, GLOBAL_FLAGS, args)
    except SampanError:
        return
    sys.stdout.write("\n".join(completion.format_lines(args[-1])) + "\n")


COMPLETION = Command(run_completion, "SHELL", description=_HELP)
COMPLETE = Command(run_complete, "WORD...", raw=True)
