"""One build for several platforms, cross-compiled: no program of theirs is run."""

CROSS = """
FROM --platform=$BUILDPLATFORM busybox AS make
ARG TARGETARCH
RUN echo "for $TARGETARCH" > /out
FROM scratch
COPY --from=make /out /out
"""

BOTH = "--platform=linux/amd64,linux/s390x"


def test_an_image_for_two_platforms(engine, buildkit):
    name = "t-platforms"
    buildkit(CROSS, BOTH, "-t", name)
    (row,) = engine.call("GET", f'/images/json?manifests=1&filters={{"reference":["{name}"]}}')
    platforms = [manifest["ImageData"]["Platform"]["architecture"] for manifest in row["Manifests"]]
    assert platforms == ["amd64", "s390x"]
    engine.docker("create", "--name", "t-s390x", "--platform", "linux/s390x", name, "x")
    assert engine.docker("cp", "t-s390x:/out", "-").stdout.count("for s390x") == 1
    engine.docker("rm", "t-s390x")
    removed = engine.docker("rmi", name).stdout
    assert removed.count("Deleted: ") == 4  # two images with a layer each


def test_files_are_copied_once_for_all_platforms(buildkit, inspected):
    """And aren't copied again when only the configuration before them has changed."""
    for number in (1, 2):
        dockerfile = f"FROM scratch\nENV A={number}\nCOPY f /f\n"
        done = buildkit(dockerfile, BOTH, "-t", "t-once", files={"f": "shared\n"})
        assert done.stderr.count("CACHED") == number
    image = inspected("t-once")
    assert (image["Config"]["Env"][-1], len(image["RootFS"]["Layers"])) == ("A=2", 1)


def test_a_multi_platform_min_cache_has_no_other_stages(buildkit, tmp_path):
    small = tmp_path / "small"
    large = tmp_path / "größer"
    targets = [f"--cache-to=type=local,dest={cache}" for cache in (small, f"{large},mode=max")]
    buildkit(CROSS.replace("/out /out", "/out /other"), BOTH, *targets)
    # The manifest, the steps, a layer of each image; then also what the RUN made for each.
    assert [len(list(cache.glob("blobs/sha256/*"))) for cache in (small, large)] == [4, 6]
    assert (small / "index.json").read_text() != (large / "index.json").read_text()
