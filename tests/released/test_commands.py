"""No command or flag of the last release is gone; that release had all of the earlier ones."""

import subprocess

from integration.harness import SAMPAN
from released.versions import RELEASES, ROOT, find_program


def list_offers(program):
    command = [program.with_name("python"), ROOT / "packaging/help_pages.py"]
    return set(subprocess.check_output(command, text=True).splitlines())


def test_every_released_command_and_flag_still_exists():
    released = list_offers(find_program(RELEASES[-1]))
    assert {"run --rm", "compose up --rolling", "hub user add --admin"} <= released
    assert released - list_offers(SAMPAN) == set()
