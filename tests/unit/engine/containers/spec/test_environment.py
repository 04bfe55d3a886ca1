from sampan.engine.containers.spec.environment import DEFAULT_PATH, build
from sampan.wire.containers import ContainerConfig


def test_defaults_come_first_and_can_be_overridden():
    config = ContainerConfig(Hostname="h", Tty=True, Env=["A=b", "PATH=/own", "HOSTNAME"])
    environment = build(config, links=["DB_NAME=/x/db"], home="/root")
    assert environment == ("PATH=/own", "TERM=xterm", "DB_NAME=/x/db", "A=b", "HOME=/root")


def test_a_plain_container_has_the_three_default_docker_environment_variables():
    environment = build(ContainerConfig(Hostname="h"), links=(), home="/root")
    assert environment == (f"PATH={DEFAULT_PATH}", "HOSTNAME=h", "HOME=/root")


def test_an_explicit_home_is_kept_unless_it_is_empty():
    assert "HOME=/x" in build(ContainerConfig(Env=["HOME=/x"]), links=(), home="/root")
    assert "HOME=/root" in build(ContainerConfig(Env=["HOME="]), links=(), home="/root")
