"""The advice for an account whose user namespaces are closed."""

import subprocess
import sys

from sampan.setup import account
from support.programs import write_script


def advise(monkeypatch, settings):
    monkeypatch.setattr(account, "_read_setting", lambda name: settings.get(name, ""))
    return account._check_namespaces().fix.removeprefix("as root: ")


def test_ubuntus_restriction_is_lifted_for_this_program_alone(monkeypatch, tmp_path):
    program = write_script(tmp_path / "it's here/sampan")
    (tmp_path / "link").symlink_to(program)
    monkeypatch.setattr(sys, "argv", [str(tmp_path / "link")])
    remedy = advise(monkeypatch, {"kernel.apparmor_restrict_unprivileged_userns": "1"})
    written = subprocess.check_output(remedy.partition(" >/etc")[0], shell=True, text=True)
    assert f'profile sampan "{program}" flags=(unconfined) {{ userns, }}' in written
    assert "sysctl" not in remedy


def test_a_setting_is_enabled_persistently(monkeypatch):
    assert "/etc/sysctl.d/" in advise(monkeypatch, {"user.max_user_namespaces": "0"})
    assert advise(monkeypatch, {"user.max_user_namespaces": "9"}) == ""
