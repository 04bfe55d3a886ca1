import pytest

from sampan.runtime.spec import security_options
from sampan.runtime.spec.security_options import InvalidSecurityOption, find_value, is_enabled


@pytest.mark.parametrize(
    ("option", "number"),
    [
        ("potato", 1),
        ("seccomp", 1),
        ("potato=1", 2),
        ("writable-cgroups=potato", 2),
        ("no-new-privileges=", 2),
        ("no-new-privileges:yes", 2),
        ("systempaths=x", 2),
        ("systempaths:unconfined", 2),
    ],
)
def test_options_without_effect_are_refused_with_docker_messages(option, number):
    with pytest.raises(InvalidSecurityOption) as failure:
        security_options.check_options(["label=disable", option])
    assert failure.value.message == f'invalid --security-opt {number}: "{option}"'


def test_docker_syntax_is_accepted():
    security_options.check_options(None)
    security_options.check_options(
        [
            *("no-new-privileges", "no-new-privileges:true", "writable-cgroups", "disable"),
            *("writable-cgroups=F", "seccomp=unconfined", "apparmor:mine", "label=type:x"),
            "systempaths=unconfined",
        ]
    )


def test_the_last_option_wins():
    options = ["seccomp=a=b", "seccomp:c", "no-new-privileges", "writable-cgroups=0"]
    assert find_value(options, "seccomp") == "c"
    assert find_value(options[:1], "seccomp") == "a=b"
    assert find_value(options, "apparmor") is None
    assert is_enabled(options, "no-new-privileges")
    assert not is_enabled(options, "writable-cgroups", default=True)
    assert is_enabled([], "writable-cgroups", default=True)


def test_stored_options_are_read_without_validation():
    assert not is_enabled(["no-new-privileges=potato", "nonsense"], "no-new-privileges")
