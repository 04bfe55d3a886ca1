"""Each instruction: what it leaves in the configuration, and what the classic history says."""

from types import SimpleNamespace

import pytest
from msgspec.structs import fields

from sampan.builder.dockerfile.stages import parse_dockerfile, parse_trigger
from sampan.builder.entitlements import EntitlementNotGranted
from sampan.builder.graph import Vertex
from sampan.builder.lower.dispatch import lower
from sampan.builder.lower.scope import GlobalScope, StageScope, list_platform_arguments
from sampan.builder.lower.stage import Lowering
from sampan.builder.ops.tools import StepTools
from sampan.errors import InvalidArgument, Unsupported
from sampan.oci.image_config import ImageRunConfig, ImageSpec
from sampan.oci.platform import parse_platform

ARM = parse_platform("linux/arm64/v8")
AMD = parse_platform("linux/amd64")


def stage(text, config=None, given=None, **more):
    """The lowering of the last stage of a Dockerfile, all its instructions done."""
    file = parse_dockerfile(text)
    scope = GlobalScope(
        build_args=given or {}, values=list_platform_arguments(ARM, AMD, ""), escape=file.escape
    )
    for arg in file.global_args:
        scope.declare(arg)
    tools = dict.fromkeys(field.name for field in fields(StepTools))
    tools |= {"platform": ARM, "network_mode": "", "entitlements": frozenset()}
    parts = StepTools(**tools | {"workspaces": SimpleNamespace(epoch_ns=None)} | more)
    spec = ImageSpec(config=config or ImageRunConfig())
    lowering = Lowering(Vertex(None), spec, StageScope(scope), parts)
    for instruction in file.stages[-1].instructions:
        lower(lowering, instruction, Vertex)
    return lowering


def history(lowering):
    return " ".join(lowering.chain[-1].op.record.command)


SHELL = "/bin/sh -c #(nop)  "


@pytest.mark.parametrize(
    ("line", "field", "value", "said"),
    [
        ("CMD a b", "Cmd", ["/bin/sh", "-c", "a b"], 'CMD ["/bin/sh" "-c" "a b"]'),
        ('CMD ["a","b"]', "Cmd", ["a", "b"], 'CMD ["a" "b"]'),
        ("ENTRYPOINT a", "Entrypoint", ["/bin/sh", "-c", "a"], 'ENTRYPOINT ["/bin/sh" "-c" "a"]'),
        ('ENTRYPOINT ["x"]', "Entrypoint", ["x"], 'ENTRYPOINT ["x"]'),
        ("LABEL k=v", "Labels", {"k": "v"}, "LABEL k=v"),
        ('LABEL "a b"="c d" e=f', "Labels", {"a b": "c d", "e": "f"}, "LABEL a b=c d e=f"),
        ("LABEL k v w", "Labels", {"k": "v w"}, "LABEL k=v w"),
        ("EXPOSE 80", "ExposedPorts", {"80/tcp": {}}, "EXPOSE 80"),
        ("EXPOSE 1-2/udp", "ExposedPorts", {"1/udp": {}, "2/udp": {}}, "EXPOSE 1-2/udp"),
        ("ENV k=v", "Env", ["PATH=p", "k=v"], "ENV k=v"),
        ("ENV k v w", "Env", ["PATH=p", "k=v w"], "ENV k=v w"),
        ("ENV PATH=q:$PATH", "Env", ["PATH=q:p"], "ENV PATH=q:p"),
        ("VOLUME /a /b", "Volumes", {"/a": {}, "/b": {}}, "VOLUME [/a /b]"),
        ('VOLUME ["/a b"]', "Volumes", {"/a b": {}}, "VOLUME [/a b]"),
        ("USER 1:2", "User", "1:2", "USER 1:2"),
        ("STOPSIGNAL SIGKILL", "StopSignal", "SIGKILL", "STOPSIGNAL SIGKILL"),
        ('SHELL ["a","b"]', "Shell", ["a", "b"], "SHELL [a b]"),
        ("ONBUILD RUN x", "OnBuild", ["RUN x"], "ONBUILD RUN x"),
    ],
)
def test_configuration(line, field, value, said):
    lowered = stage(f"FROM x\n{line}\n", ImageRunConfig(Env=["PATH=p"]))
    assert getattr(lowered.config, field) == value
    assert history(lowered) == SHELL.replace("/bin/sh -c", " ".join(lowered.shell)) + said


def test_health_checks():
    healthcheck = stage(
        "FROM x\nHEALTHCHECK --interval=5s --retries=1 CMD curl x\n"
    ).config.Healthcheck
    assert (healthcheck.Test, healthcheck.Interval, healthcheck.Retries) == (
        ["CMD-SHELL", "curl x"],
        5 * 10**9,
        1,
    )
    assert stage('FROM x\nHEALTHCHECK CMD ["a"]\n').config.Healthcheck.Test == ["CMD", "a"]
    assert stage("FROM x\nHEALTHCHECK NONE\n").config.Healthcheck.Test == ["NONE"]


def test_maintainer_is_the_author():
    assert stage('FROM x\nENV me=x\nMAINTAINER "$me" you\n').author == '"$me" you'


def test_workdirs_stack():
    lowered = stage("FROM x\nENV d=c\nWORKDIR /a\nWORKDIR b/../$d\n")
    assert lowered.config.WorkingDir == "/a/c"
    assert history(lowered) == "/bin/sh -c #(nop) WORKDIR /a/c"


def test_a_new_entrypoint_clears_an_inherited_cmd_but_not_an_explicit_cmd():
    base = ImageRunConfig(Cmd=["old"])
    assert stage('FROM x\nENTRYPOINT ["e"]\n', base).config.Cmd is None
    own = stage('FROM x\nCMD ["new"]\nENTRYPOINT ["e"]\n', base)
    assert own.config.Cmd == ["new"]


def test_a_line_sees_the_state_before_it():
    lowered = stage("FROM x\nENV a=1\nENV a=2 b=$a\n", ImageRunConfig(Env=["PATH=p"]))
    assert lowered.config.Env == ["PATH=p", "a=2", "b=1"]


def test_run_gets_build_args_and_records_them():
    lowered = stage(
        "FROM x\nARG b=2\nARG a\nARG unset\nENV e=1\nRUN go $a\n",
        given={"a": "1", "HTTP_PROXY": "p"},
    )
    program = lowered.chain[-1].op.program
    assert program.argv == ("/bin/sh", "-c", "go $a")
    assert (program.env["a"], program.env["b"], program.env["e"]) == ("1", "2", "1")
    assert "unset" not in program.env
    assert program.unkeyed_env == {"HTTP_PROXY": "p"}
    assert history(lowered) == "|2 a=1 b=2 /bin/sh -c go $a"


PLATFORM = {
    "TARGETPLATFORM": "linux/arm64",
    "TARGETOS": "linux",
    "TARGETARCH": "arm64",
    "TARGETVARIANT": "",
    "TARGETSTAGE": "default",
    "BUILDPLATFORM": "linux/amd64",
    "BUILDOS": "linux",
    "BUILDARCH": "amd64",
    "BUILDVARIANT": "",
}


@pytest.mark.parametrize("name", PLATFORM)
def test_platform_arguments_count_when_declared(name):
    declared = stage(f"FROM x\nARG {name}\nLABEL l=${name}\n").config.Labels["l"]
    undeclared = stage(f"FROM x\nLABEL l=${name}\n").config.Labels["l"]
    assert undeclared == ""
    assert declared.removesuffix("/v8").removesuffix("v8") == PLATFORM[name]


@pytest.mark.parametrize("spell", [str.upper, str.lower])
@pytest.mark.parametrize("scheme", ["http", "https", "ftp", "no", "all"])
def test_proxy_args_are_predefined_and_affect_the_cache_only_when_declared(scheme, spell):
    name = spell(f"{scheme}_proxy")
    given = {name: "p"}
    silent = stage("FROM x\nRUN a\n", given=given)
    assert silent.chain[-1].op.program.unkeyed_env == given
    assert "p" not in history(silent)
    declared = stage(f"FROM x\nARG {name}\nRUN a\n", given=given)
    assert declared.chain[-1].op.program.env[name] == "p"
    assert declared.chain[-1].op.program.unkeyed_env == {}
    assert history(declared).startswith(f"|1 {name}=p ")


def test_global_arguments_need_to_be_declared_again():
    text = "ARG g=1\nFROM x\nLABEL a=$g\nARG g\nLABEL b=$g\n"
    assert stage(text).config.Labels == {"a": "", "b": "1"}
    assert stage(text, given={"g": "2"}).config.Labels == {"a": "", "b": "2"}


def test_the_later_of_env_and_arg_wins():
    assert stage("FROM x\nENV a=env\nARG a=arg\nLABEL l=$a\n").config.Labels["l"] == "arg"
    assert stage("FROM x\nARG a=arg\nENV a=env\nLABEL l=$a\n").config.Labels["l"] == "env"


@pytest.mark.parametrize(
    ("line", "field", "value"),
    [
        ("COPY --chown=$u a /b", "chown", "7"),
        ("COPY --chmod=$m a /b", "chmod", "0640"),
        ("COPY --link a /b", "linked", True),
        ("COPY --link=false a /b", "linked", False),
        ("COPY --parents a /b", "parents", True),
        ("COPY --exclude=*.md --exclude=$u a /b", "excludes", ("*.md", "7")),
        ("ADD --unpack=false a /b", "unpack", False),
        ("ADD --unpack a /b", "unpack", True),
        ("ADD a /b", "unpack", None),
        ("COPY a /b", "unpack", False),
        ("COPY a$u $u/", "destination", "/7/"),
    ],
)
def test_flags_of_copy_and_add(line, field, value):
    vertex = stage(f"FROM x\nENV u=7 m=0640\n{line}\n").chain[-1]
    assert getattr(vertex.op._plan, field) == value


def test_a_copy_from_a_stage_has_it_as_input():
    assert stage("FROM x\nCOPY --from=one a /b\n").chain[-1].inputs[1].op == "one"


def test_sources_of_add():
    lowered = stage(
        "FROM x\nENV s=sha256:1\nADD --checksum=$s --keep-git-dir=true https://h/r.git /\n"
    )
    wanted = lowered.chain[-1].op._plan.request
    assert (wanted.checksum, wanted.keep_git_dir, wanted.is_add) == ("sha256:1", True, True)
    assert wanted.sources == ("https://h/r.git",)


def test_mounts_of_run_in_order_with_their_sources():
    vertex = stage(
        "FROM x\nENV t=/t\nWORKDIR /w\nRUN --mount=type=tmpfs,target=$t --mount=target=rel "
        "--mount=type=cache,target=/c,from=one --mount=type=ssh --mount=type=ssh go\n"
    ).chain[-1]
    assert [(mount.mount.target, mount.source) for mount in vertex.op.program.mounts] == [
        ("/t", 0),
        ("/w/rel", 1),
        ("/c", 2),
        ("/run/buildkit/ssh_agent.0", 0),
        ("/run/buildkit/ssh_agent.1", 0),
    ]
    assert [vertex.op for vertex in vertex.inputs[1:]] == ["", "one"]


def test_a_mount_can_not_be_the_root():
    with pytest.raises(InvalidArgument, match=r'invalid mount target "/x/\.\."'):
        stage("FROM x\nRUN --mount=target=/x/.. true\n")


@pytest.mark.parametrize(
    ("flag", "what"),
    [
        ("--network=host", "network.host"),
        ("--security=insecure", "security.insecure"),
        ("--device=vendor.com/x=y", "device"),
    ],
)
def test_options_that_require_an_entitlement(flag, what):
    with pytest.raises(EntitlementNotGranted, match=f"{what} is not allowed"):
        stage(f"FROM x\nRUN {flag} true\n")


def test_devices_are_refused_even_with_an_entitlement():
    with pytest.raises(Unsupported, match="--device is not supported"):
        stage("FROM x\nRUN --device=v.com/x=y true\n", entitlements=frozenset({"device=v.com/x"}))


def test_granted_entitlements_are_applied():
    allowed = frozenset({"network.host"})
    lowered = stage("FROM x\nRUN --network=host true\n", entitlements=allowed)
    assert lowered.chain[-1].op.program.network == "host"
    assert stage("FROM x\nRUN --network=host true\n", network_mode="host")
    plain, privileged = stage(
        "FROM x\nRUN true\nRUN --security=insecure true\n",
        entitlements=frozenset({"security.insecure"}),
    ).chain[-2:]
    assert plain.op.program.overrides is None
    assert privileged.op.program.overrides.privileged
    assert privileged.op.program.keyed_overrides  # another result than without
    assert stage("FROM x\nRUN --network=none true\n").chain[-1].op.program.network == "none"
    sandboxed = stage("FROM x\nRUN --network=default --security=sandbox true\n")
    assert sandboxed.chain[-1].op.program.network == ""


def test_undefined_variables_are_noted_once():
    lowered = stage(
        "FROM x\nARG known=1\nEXPOSE $p\n"
        "LABEL a=$nosuch b=${nosuch} c=${other:-d} d=$known e=$knwon\n"
    )
    near = [("knwon", " (did you mean $known?)"), ("nosuch", ""), ("other", "")]
    assert lowered.take_undefined() == near
    assert lowered.take_undefined() == []


def test_onbuild_triggers_support_the_full_syntax():
    lowering = stage("FROM x\nONBUILD RUN --mount=type=tmpfs,target=/t <<EOF\necho\nEOF\n")
    [expression] = lowering.config.OnBuild
    trigger = parse_trigger(expression)
    assert trigger.mounts[0].kind == "tmpfs"
    assert trigger.heredocs[0].body == "echo\n"
