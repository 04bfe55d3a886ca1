"""What the makers of stand-ins promise without an engine: help, names, `*_FILE` variables."""

import os
import subprocess

from acceptance.public import IMAGES, OFFLINE_IMAGES

SHARED = OFFLINE_IMAGES.with_name("offline") / "stand-in.sh"


def run(*words, **environment):
    environment = os.environ | environment
    return subprocess.run(words, capture_output=True, text=True, env=environment, check=False)


def test_help_names_every_stand_in():
    shown = run(OFFLINE_IMAGES, "--help")
    assert (shown.returncode, shown.stderr) == (0, "")
    names = shown.stdout.partition("Names, with any tag:")[2].replace("{,-oss}", "-oss").split()
    assert {image.partition(":")[0] for image in IMAGES} <= set(names)


def test_an_unknown_image_name_lists_the_available_recipes():
    shown = run(OFFLINE_IMAGES, "nosuch:1")
    assert shown.returncode == 1
    assert "no recipe for nosuch:1" in shown.stderr
    assert "postgres" in shown.stderr


def test_an_environment_variable_can_be_read_from_a_file(tmp_path):
    secret = tmp_path / "secret"
    secret.write_text("a b\n")
    script = f'. {SHARED}; read_files A B C; echo "$A|$B|${{C:-}}|${{A_FILE:-}}"'
    shown = run("bash", "-euc", script, A_FILE=str(secret), B="b")
    assert shown.stdout == "a b|b||\n"
    shown = run("bash", "-euc", script, A_FILE=str(secret), A="a")
    assert shown.returncode == 1
    assert "both A and A_FILE are set (but are exclusive)" in shown.stderr
