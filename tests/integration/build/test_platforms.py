"""One build for several platforms, cross-compiled: no program of theirs is run."""

import json

CROSS = """
FROM --platform=$BUILDPLATFORM busybox AS make
ARG TARGETARCH
RUN echo "for $TARGETARCH" > /out
FROM scratch
COPY --from=make /out /out
"""


def test_an_image_for_two_platforms(engine, context):
    (context / "Dockerfile").write_text(CROSS)
    name = "t-platforms"
    engine.sampan("build", "--platform", "linux/amd64,linux/s390x", "-t", name, context)
    connection = engine.http()
    filters = json.dumps({"reference": [name]}).replace('"', "%22").replace(" ", "")
    connection.request("GET", f"/images/json?manifests=1&filters={filters}")
    (row,) = json.load(connection.getresponse())
    connection.close()
    platforms = [one["ImageData"]["Platform"]["architecture"] for one in row["Manifests"]]
    assert platforms == ["amd64", "s390x"]
    engine.docker("create", "--name", "t-s390x", "--platform", "linux/s390x", name, "x")
    assert engine.docker("cp", "t-s390x:/out", "-").stdout.count("for s390x") == 1
    engine.docker("rm", "t-s390x")
    removed = engine.docker("rmi", name).stdout
    assert removed.count("Deleted: ") == 4  # two images with a layer each


def test_files_are_copied_once_for_all_platforms(engine, context):
    """And aren't copied again when only the configuration before them has changed."""
    (context / "f").write_text("shared\n")
    dockerfile = context / "Dockerfile"
    dockerfile.write_text("FROM scratch\nENV A=1\nCOPY f /f\n")
    both = ("build", "--platform", "linux/amd64,linux/s390x", "--progress", "plain", "-t", "t-once")
    assert engine.sampan(*both, context).stderr.count("CACHED") == 1
    dockerfile.write_text("FROM scratch\nENV A=2\nCOPY f /f\n")
    assert engine.sampan(*both, context).stderr.count("CACHED") == 2
    shown = engine.docker("inspect", "-f", "{{.Config.Env}} {{len .RootFS.Layers}}", "t-once")
    assert shown.stdout.endswith(" A=2] 1\n")
    engine.docker("rmi", "t-once")


def test_a_small_cache_of_several_platforms_has_no_other_stages(engine, context):
    (context / "Dockerfile").write_text(CROSS.replace("/out /out", "/out /other"))
    both = ("build", "--platform", "linux/amd64,linux/s390x")

    small, large = context.parent / "small", context.parent / "größer"
    targets = (
        f"--cache-to=type=local,dest={small}",
        f"--cache-to=type=local,dest={large},mode=max",
    )
    engine.sampan(*both, *targets, context)
    # The manifest, the steps, a layer of each image; then also what the RUN made for each.
    assert [len(list(one.glob("blobs/sha256/*"))) for one in (small, large)] == [4, 6]
    assert (small / "index.json").read_text() != (large / "index.json").read_text()
