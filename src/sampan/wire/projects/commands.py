"""Commands that the messages of both the engine and the client advise."""


def format_discard_command(project: str) -> str:
    """Return the command that ends a project's running change at once."""
    return f"sampan compose -p {project} rollback --now"


def format_stack_rollback_command(stack: str) -> str:
    return f"sampan stack rollback {stack}"
