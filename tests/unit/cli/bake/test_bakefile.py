"""Bake files: what their expressions, variables, matrices and inheritance come to."""

import pytest

from sampan.cli.bake.attributes import Overrides
from sampan.cli.bake.bakefile import BakeFile
from sampan.cli.bake.targets import list_build_args, order_targets
from sampan.errors import SampanError

FILE = """
variable "TAG" { default = "latest" }
variable "DEBUG" { default = false }   # set by CI
variable "IMAGE" { default = "shop/web:${TAG}" }
function "named" {
  params = [name]
  result = "shop/${name}:${TAG}"
}
group "default" { targets = ["web", "all"] }
group "all" { targets = ["worker"] }
target "_common" {
  args = { MODE = DEBUG ? "debug" : "release", KEPT = "1" }
  platforms = ["linux/amd64"]
}
target "web" {
  inherits = ["_common"]
  args = {
    MODE = "own"
    COUNT = 1 + 2 * 3
  }
  tags = [IMAGE, named("web")]
  contexts = { base = "target:base" }
  cache-from = [{ type = "registry", ref = "r/x" }, "type=local,src=/c"]
}
target "base" {
  dockerfile-inline = <<-EOT
    FROM busybox
    RUN echo $${HOME}
  EOT
}
target "worker" {
  name = "worker-${replace(v, ".", "-")}"
  matrix = { v = ["1.0", "2.0"] }
  tags = [for each in ["a", "b"] : "${each}:${v}" if each != "b"]
}
"""
CALL = 'target "a" { tags = [f(1)] }\n'


def read(text=FILE, *, changes=(), **environment):
    file = BakeFile(environment, {"BAKE_CMD_CONTEXT": "cwd://"})
    file.add_text("docker-bake.hcl", text)
    overrides = Overrides(environment)
    for word in changes:
        overrides.add(word, file.expand_targets())
    return file, file.list_targets(overrides)


def read_target(text, **options):
    return read(text, **options)[1]["t"]


def test_targets_inherit_and_expressions_have_their_values():
    _, targets = read()
    assert targets["web"] == {
        "args": {"MODE": "own", "KEPT": "1", "COUNT": "7"},
        "platforms": ["linux/amd64"],
        "tags": ["shop/web:latest"],
        "contexts": {"base": "target:base"},
        "cache-from": [{"type": "registry", "ref": "r/x"}, {"type": "local", "src": "/c"}],
    }
    assert targets["base"]["dockerfile-inline"] == "FROM busybox\nRUN echo ${HOME}\n"
    assert targets["worker-2-0"]["tags"] == ["a:2.0"]


def test_environment_values_are_converted_to_the_type_of_the_default():
    _, targets = read(TAG="7", DEBUG="1")
    assert targets["web"]["tags"][0] == "shop/web:7"
    assert targets["_common"]["args"]["MODE"] == "debug"


def test_groups_and_matrices_are_resolved_and_dependencies_come_first():
    file, targets = read()
    chosen, groups = file.expand_groups(["default"], targets)
    assert chosen == ["web", "worker-1-0", "worker-2-0"]
    assert groups["worker"] == ["worker-1-0", "worker-2-0"]
    assert order_targets(chosen, targets) == ["base", *chosen]


def test_a_later_file_changes_single_attributes():
    file = BakeFile({}, {})
    file.add_text("docker-bake.hcl", FILE)
    more = '{"target": {"web": {"tags": ["x:${TAG}"], "args": {"COUNT": 1}}}}'
    file.add_text("docker-bake.override.json", more)
    changed = file.list_targets()["web"]
    assert changed["tags"] == ["x:latest"]
    assert changed["args"] == {"MODE": "own", "KEPT": "1", "COUNT": "1"}


def test_overrides_of_the_command_line():
    changes = ("web.args.MODE=set", "w*.tags=one", "w*.tags=two", "base.tags+=more", "web.push=1")
    _, targets = read(changes=(*changes, "*.platform=linux/arm64", "_common.args.NEW=x"))
    web = targets["web"]
    assert web["args"] == {"MODE": "set", "KEPT": "1", "COUNT": "7", "NEW": "x"}
    assert (web["tags"], targets["worker-1-0"]["tags"]) == (["one", "two"], ["one", "two"])
    assert (targets["base"]["tags"], web["platforms"]) == (["more"], ["linux/arm64"])
    assert web["output"] == [{"type": "image", "push": "true"}]


@pytest.mark.parametrize(
    ("change", "message"),
    [
        ("*.nosuch=1", "unknown key: nosuch"),
        ("web.args=1", "unknown key: args"),
        ("web=1", "expected target.name=value"),
        ("other.tags=1", "failed to find target other"),
        ("web.pull=maybe", "neither true nor false"),
    ],
)
def test_wrong_overrides_are_refused(change, message):
    with pytest.raises(SampanError, match=message):
        read(changes=[change])


def test_a_target_becomes_build_command_arguments():
    _, targets = read()
    words = list_build_args(targets["web"], {"base": "docker-image://x"})
    assert words == [
        *("--build-arg", "MODE=own", "--build-arg", "KEPT=1", "--build-arg", "COUNT=7"),
        *("--cache-from", "type=registry,ref=r/x", "--cache-from", "type=local,src=/c"),
        *("--tag", "shop/web:latest", "--platform", "linux/amd64"),
        *("--build-context", "base=docker-image://x"),
    ]


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ('target "a" { tags = [B] }', "unknown variable 'B'"),
        ('target "a" { tags = [nofunc(1)] }', "unknown function 'nofunc'"),
        ('target "a" {\n tags = [\n}', "docker-bake.hcl: line 3: unexpected '}'"),
        ('target "a" { tags = ["x }', "unterminated string"),
        ('target "a" { inherits = ["a"] }', "target a inherits from itself"),
        ('variable "V" { default = V }\ntarget "a" { tags = [V] }', "depends on itself"),
        ('trget "a" {}', "unknown block 'trget'"),
        ('target "a" { args = { A = -"x" } }', "'x' is not a number"),
        ('target "a" { args = { A = ' + "(" * 9000 + "1" + ")" * 9000 + " } }", "too deeply"),
        ('target "a" { args = { A = ' + "+".join("1" * 9000) + " } }", "too deeply"),
        (CALL + 'function "f" {\n params = [a]\n result = f(a)\n}', "itself"),
        (CALL + 'function "f" { result = 1 }', "params must be a list"),
        (CALL + 'function "f" { params = [a] }', "f needs a result"),
        ('target "a" { name = "b" }', "name requires matrix"),
        ('target "a" { tags = [target.b.tags[0]] }\ntarget "b" { tags = target.a.tags }', "itself"),
        ('variable "V" {\nvalidation {\ncondition = V != ""\nerror_message = "no"\n}\n}', "V: no"),
        ('target "a" { matrix = 3 }', "matrix must be an object"),
        ('target "a" { matrix = { v = 3 } }', "v of a matrix must be a list"),
        ('target "a" { inherits = "b" }', "target a: inherits: 'b' is not a list"),
        ('target "a" { args = "x" }', "target a: args: 'x' is not an object"),
        ('group "a" {}', "targets must be a list"),
        ('group "a" { targets = "x" }', "targets must be a list"),
    ],
)
def test_errors_are_reported(text, message):
    with pytest.raises(SampanError, match=message):
        file, targets = read(text)
        file.expand_groups(["a"], targets)


def test_groups_may_name_each_other():
    file, targets = read(
        'group "a" { targets = ["b", "x"] }\ngroup "b" { targets = ["a"] }\ntarget "x" {}'
    )
    assert file.expand_groups(["a"], targets)[0] == ["x"]


def test_unused_attributes_are_reported():
    file, _ = read('target "a" { tagz = ["x"] }')
    assert file.warnings == {"target a: unknown attribute tagz has no effect"}


def test_a_variable_without_a_default_is_empty_and_empty_tags_are_left_out():
    text = 'variable "TAG" {}\ntarget "t" { tags = ["app:${TAG}", TAG == "" ? "" : "app:new"] }'
    assert read_target(text)["tags"] == ["app:"]
    assert read_target(text, TAG="2")["tags"] == ["app:2", "app:new"]


def test_constants_and_other_targets_can_be_referenced():
    text = """
    name = "x"
    target "t" {
      tags = [for tag in target.base.tags : "${name}-${tag}"]
      args = { GO = target.base.args.GO, NONE = target.base.context == null }
    }
    target "base" {
      tags = ["a", "b"]
      args = { GO = 1.22 }
    }
    """
    target = read_target(text, name="not a variable")
    assert target["tags"] == ["x-a", "x-b"]
    assert target["args"] == {"GO": "1.22", "NONE": "true"}


def test_a_function_can_be_variadic():
    text = """
    function "tag" {
      params = [name]
      variadic_params = rest
      result = "${name}:${join("-", rest)}"
    }
    target "t" { tags = [tag("a", "1", "2"), tag("b", ["3"]...)] }
    """
    assert read_target(text)["tags"] == ["a:1-2", "b:3"]


def test_variables_with_a_type_take_lists_and_objects():
    text = """
    variable "L" { type = list(string) }
    variable "M" { type = map(number) }
    variable "O" {
      type = object({ a = bool })
      default = { a = "false" }
    }
    target "t" { args = { l = L == null ? "" : L[1], m = M.x + 1, o = O.a } }
    """
    given = {"L": "a,b", "M": "x:1", "O_JSON": '{"a": true}'}
    assert read_target(text, **given)["args"] == {"l": "b", "m": "2", "o": "true"}


def test_some_lists_are_appended_to_inherited_values():
    text = """
    target "base" {
      annotations = ["index:a=1"]
      attest = ["type=provenance,mode=min", "type=sbom"]
      cache-to = ["type=inline"]
      platforms = ["linux/amd64"]
    }
    target "t" {
      inherits = ["base"]
      annotations = ["b=2"]
      attest = [{ type = "provenance", mode = "max" }]
      cache-to = ["r/x"]
    }
    """
    assert read_target(text) == {
        "annotations": ["index:a=1", "b=2"],
        "attest": [{"type": "provenance", "mode": "max"}, {"type": "sbom"}],
        "cache-to": [{"type": "registry", "ref": "r/x"}],
        "platforms": ["linux/amd64"],
        "contexts": {},
    }
