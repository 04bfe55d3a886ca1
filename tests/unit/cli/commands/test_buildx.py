"""`buildx`: the words that Makefiles and CI call."""

import json

import pytest


@pytest.fixture(autouse=True)
def _place(engine, write):
    engine.on("GET", "/version", {"Version": "28.3.0", "Os": "linux", "Arch": "amd64"})


def test_the_version_has_the_buildx_format(sampan):
    assert sampan("buildx", "version").out.startswith("github.com/docker/buildx v0.")


def test_a_custom_builder_can_be_created_used_and_removed(sampan):
    made = sampan("buildx", "create", "--name", "ci", "--use", "--driver-opt", "network=host")
    assert (made.status, made.out) == (0, "ci\n")
    assert "--driver-opt has no effect" in made.err
    listed = sampan("buildx", "ls", "--format", "{{.Name}} {{.DriverEndpoint}} {{.Status}}").out
    own = "ci docker-container \nci0 default running\n"
    assert listed == own + "default docker \ndefault default running\n"
    assert sampan("buildx", "inspect", "--bootstrap").out.startswith("Name:          ci\n")
    assert sampan("buildx", "create", "--name", "ci").status == 1
    assert sampan("buildx", "rm", "ci").out == "ci removed\n"
    assert "default*" in sampan("buildx", "ls").out


def test_machine_readable_output_lists_builders_with_their_nodes(sampan):
    sampan("buildx", "create", "--name", "ci")
    for text in ("json", "{{json . }}"):
        rows = map(json.loads, sampan("buildx", "ls", "--format", text).out.splitlines())
        shown = [(row["Name"], row["Current"], row["Nodes"][0]["Status"]) for row in rows]
        assert shown == [("ci", False, "running"), ("default", True, "running")]


def test_unsupported_builder_options_are_refused_by_name(sampan, engine):
    assert "driver kubernetes is not supp" in sampan("buildx", "create", "--driver=kubernetes").err
    for line in ("use x1", "build --builder=x1 .", "--builder x1 build ."):
        assert sampan(f"buildx {line}").err.endswith('no builder "x1" found\n')
    assert "unknown flag: --nosuch" in sampan("buildx --nosuch ls").err
    assert sampan("build", ".", BUILDX_BUILDER="x1").status == 1
    assert "Docker Desktop shows builds" in sampan("buildx", "history", "open").err
    assert engine.paths() == []


def test_bake_prints_the_targets_of_files_that_it_finds(sampan, write):
    assert "couldn't find a bake definition" in sampan("buildx", "bake").err
    services = "{web: {build: {context: app, args: {A: '$${x}'}}}, db: {image: x}}"
    write("compose.yaml", f"services: {services}")
    write("docker-bake.hcl", 'target "web" { tags = ["own:1"] }')
    shown = json.loads(sampan("buildx", "bake", "--print", "--no-cache").out)
    assert shown["group"]["default"]["targets"] == ["web"]
    web = shown["target"]["web"]
    assert (web["tags"], web["args"], web["no-cache"]) == (["own:1"], {"A": "$${x}"}, True)
    assert (web["context"], web["dockerfile"]) == ("app", "Dockerfile")


def test_bake_honors_x_bake_in_compose_files(sampan, tmp_path):
    own = "{tags: [b:2], platforms: linux/arm64 linux/amd64, cache-to: type=inline, no-cache: true}"
    (tmp_path / "compose.yaml").write_text(
        f"services: {{web.v1: {{image: a:1, build: {{context: ., tags: [a:2], x-bake: {own}}}}}}}"
    )
    targets = json.loads(sampan("buildx", "bake", "--print").out)["target"]["web_v1"]
    assert targets["tags"] == ["a:2", "b:2"]
    assert targets["platforms"] == ["linux/arm64", "linux/amd64"]
    assert (targets["cache-to"], targets["no-cache"]) == ([{"type": "inline"}], True)


@pytest.mark.parametrize(("tags", "expected"), [("[b:2]", ["b:2"]), ("[]", ["a:1"])])
def test_x_bake_tags_override_the_image_name(sampan, tmp_path, tags, expected):
    build = f"{{context: ., x-bake: {{tags: {tags}}}}}"
    (tmp_path / "compose.yaml").write_text(f"services: {{web: {{image: a:1, build: {build}}}}}")
    assert json.loads(sampan("buildx", "bake", "--print").out)["target"]["web"]["tags"] == expected


def test_bake_takes_compose_files_whose_dockerfiles_are_elsewhere(sampan, tmp_path):
    builds = {
        "inline": {"context": ".", "dockerfile_inline": "FROM busybox"},
        "remote": {"context": "https://example.org/x.git"},
        "local": {"context": "sub", "dockerfile": "Own"},
        "absolute": {"context": ".", "dockerfile": f"{tmp_path}/other/Dockerfile"},
    }
    services = {name: {"build": build} for name, build in builds.items()}
    (tmp_path / "compose.yaml").write_text(json.dumps({"services": services}))
    targets = json.loads(sampan("buildx", "bake", "--print").out)["target"]
    assert targets["inline"]["dockerfile-inline"] == "FROM busybox"
    dockerfiles = [targets[name]["dockerfile"] for name in builds]
    assert dockerfiles == ["Dockerfile", "Dockerfile", "Own", "other/Dockerfile"]


def test_a_policy_next_to_the_dockerfile_is_not_silently_ignored(sampan, engine, tmp_path):
    (tmp_path / "Dockerfile").write_text("FROM scratch\n")
    (tmp_path / "Dockerfile.rego").write_text("package docker\n")
    engine.on("POST", "/build", b"")
    assert "Dockerfile.rego is not applied" in sampan("build", str(tmp_path)).err
    assert "not applied" not in sampan("build", "--policy=disabled=true", str(tmp_path)).err
    refused = sampan("build", "--policy=filename=x.rego", str(tmp_path))
    assert (refused.status, "policies are not supported" in refused.err) == (1, True)


def test_a_prune_may_be_bounded(sampan, engine):
    engine.on("POST", "/build/prune", {"CachesDeleted": None, "SpaceReclaimed": 0})
    sampan("buildx", "prune", "-f", "--max-used-space", "1k", "--min-free-space", "2k")
    assert engine.requests[0].query == {"max-used-space": "1024", "min-free-space": "2048"}


@pytest.mark.parametrize(
    ("attributes", "grant"),
    [
        ('context = "../other"', "fs.read={}/other"),
        ('dockerfile = "link/Dockerfile"', "fs.read={}/other/Dockerfile"),
        ('contexts = {a = "../other", b = "docker-image://x"}', "fs.read={}/other"),
        ('secret = ["id=a,src=../other/key"]', "fs.read={}/other/key"),
        ('output = ["type=local,dest=../other"]', "fs.write={}/other"),
        ('cache-to = ["type=local,dest=link"]', "fs.write={}/other"),
        ('ssh = ["default"]', "ssh"),
        ('network = "host"', "network.host"),
        ('entitlements = ["security.insecure"]', "security.insecure"),
    ],
)
def test_bake_needs_an_entitlement_for_paths_outside_the_working_directory(
    sampan, tmp_path, monkeypatch, attributes, grant
):
    (tmp_path / "app").mkdir()
    (tmp_path / "app/docker-bake.hcl").write_text(f'target "default" {{ {attributes} }}')
    (tmp_path / "app/link").symlink_to(tmp_path / "other")
    monkeypatch.chdir(tmp_path / "app")
    monkeypatch.setattr("sampan.cli.commands.buildx.bake._build_target", lambda *_, **__: "")
    allow = f"--allow={grant.format(tmp_path)}"
    warned = sampan("buildx", "bake", "--allow=fs=../oth")
    assert (warned.status, f"requested: pass {allow} to" in warned.err) == (0, True)
    assert sampan("buildx", "bake", BUILDX_BAKE_ENTITLEMENTS_FS="1").status == 1
    unchecked = sampan("buildx", "bake", BUILDX_BAKE_ENTITLEMENTS_FS="0")
    assert (unchecked.err == "") == grant.startswith("fs.")
    assert sampan("buildx", "bake", allow, "--set=*.output=type=tar,dest=/x/y.tar").err == ""
