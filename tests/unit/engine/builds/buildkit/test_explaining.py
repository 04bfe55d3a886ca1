"""Reasons of a missed cache in words."""

from sampan.builder.progress import ChangedInput, MissReason
from sampan.engine.builds.buildkit.frontends.lint import make_rule_url
from sampan.engine.builds.buildkit.vertices import format_cache_miss


def test_reasons_name_their_inputs():
    assert (
        format_cache_miss((MissReason(ChangedInput.FILE_CHANGED, "app/x.py"),))
        == "file app/x.py changed"
    )
    assert format_cache_miss((MissReason(ChangedInput.NEVER_CACHED),)) == "never cached before"
    digests = ("sha256:" + "a" * 64, "sha256:" + "b" * 64)
    told = format_cache_miss(
        (MissReason(ChangedInput.BASE, "busybox", *digests), MissReason(ChangedInput.NO_CACHE))
    )
    assert told == (
        "base image busybox changed (sha256:aaaaaaaaaaaa -> sha256:bbbbbbbbbbbb), "
        "the cache is not used"
    )
    assert format_cache_miss((MissReason(ChangedInput.ARGUMENT, "V", "", "2"),)) == (
        "build argument V changed (unset -> 2)"
    )


def test_many_reasons_are_counted():
    many = tuple(MissReason(ChangedInput.FILE_ADDED, str(number)) for number in range(8))
    assert format_cache_miss(many).endswith("file 4 added, and 3 more")


def test_rules_have_documentation_pages():
    assert make_rule_url("JSONArgsRecommended").endswith("/json-args-recommended/")
    assert make_rule_url("FromAsCasing").endswith("/from-as-casing/")
