import pytest

from integration.unprivileged.machines import Account, Lxc


def _serve(machine):
    with machine:
        machine.start()
        machine.import_busybox()
        yield machine


@pytest.fixture(scope="module")
def rootless():
    yield from _serve(Account())


@pytest.fixture(scope="module")
def lxc():
    yield from _serve(Lxc())
