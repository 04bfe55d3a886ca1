import pytest

from sampan.runtime.spec import security_options
from sampan.runtime.spec.security_options import InvalidSecurityOption, find, is_on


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
def test_what_would_have_no_effect_is_refused_in_dockers_words(option, number):
    with pytest.raises(InvalidSecurityOption) as failure:
        security_options.check(["label=disable", option])
    assert failure.value.message == f'invalid --security-opt {number}: "{option}"'


def test_dockers_forms_pass():
    security_options.check(None)
    security_options.check(
        [
            *("no-new-privileges", "no-new-privileges:true", "writable-cgroups", "disable"),
            *("writable-cgroups=F", "seccomp=unconfined", "apparmor:mine", "label=type:x"),
            "systempaths=unconfined",
        ]
    )


def test_the_last_one_counts():
    options = ["seccomp=a=b", "seccomp:c", "no-new-privileges", "writable-cgroups=0"]
    assert find(options, "seccomp") == "c"
    assert find(options[:1], "seccomp") == "a=b"
    assert find(options, "apparmor") is None
    assert is_on(options, "no-new-privileges")
    assert not is_on(options, "writable-cgroups", default=True)
    assert is_on([], "writable-cgroups", default=True)


def test_what_is_stored_is_read_whatever_it_says():
    assert not is_on(["no-new-privileges=potato", "nonsense"], "no-new-privileges")
