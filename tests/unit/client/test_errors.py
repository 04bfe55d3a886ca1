import grp
import os

from sampan.client.errors import SocketPermissionDenied


def test_a_refusal_names_the_group_that_may_use_the_socket(tmp_path):
    path = tmp_path / "socket"
    path.touch()
    group = os.getgid() or 1
    os.chown(path, -1, group)
    path.chmod(0o660)
    assert (
        f"usermod -aG {grp.getgrgid(group).gr_name} "
        in SocketPermissionDenied(f"unix://{path}", "").hint
    )
    path.chmod(0o600)
    assert SocketPermissionDenied(f"unix://{path}", "").hint == "use sudo"
