"""Settings below an open folder are those of its path."""

import pytest

from sampan.linux.sysctl import ensure_sysctl, open_sysctl_directory, read_sysctl, write_sysctl


def test_a_directory_s_other_path_has_the_same_settings():
    with open_sysctl_directory("net/ipv4/conf") as folder:
        value = read_sysctl(f"{folder}/lo/arp_notify")
        assert value == read_sysctl("net/ipv4/conf/lo/arp_notify")
        assert ensure_sysctl(f"{folder}/lo/arp_notify", value)
        assert not ensure_sysctl(f"{folder}/lo/none", value)
        with pytest.raises(FileNotFoundError, match=folder):
            write_sysctl(f"{folder}/lo/none", value)
    with pytest.raises(FileNotFoundError):
        read_sysctl(f"{folder}/lo/arp_notify")
