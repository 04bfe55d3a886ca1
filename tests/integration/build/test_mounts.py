"""RUN --mount and --network with the real client: what steps see, and what layers keep."""


def test_bind_shows_the_context_and_other_stages(made):
    dockerfile = (
        "FROM busybox AS one\nRUN mkdir /d && echo made > /d/f\n"
        "FROM busybox\n"
        "RUN --mount=target=/ctx cat /ctx/sub/a > /a && ! touch /ctx/no 2>/dev/null\n"
        "RUN --mount=type=bind,source=sub/a,target=/deep/er/file cat /deep/er/file >> /a\n"
        "RUN --mount=from=one,source=/d,target=/one cat /one/f >> /a\n"
        "RUN --mount=from=busybox:latest,source=/etc,target=/e,rw echo x >/e/x && ls /e/x >> /a\n"
    )
    output = made(dockerfile, "ls -d /ctx /deep /one /e; cat /a", files={"sub/a": "in context\n"})
    assert output == "in context\nin context\nmade\n/e/x\n"


def test_content_of_binds_is_part_of_the_key(built):
    dockerfile = "FROM busybox\nRUN --mount=source=f,target=/f cat /f > /out\n"
    built(dockerfile, files={"f": "1"})
    assert "Using cache" in built(dockerfile, files={"f": "1", "other": "x"}).stdout
    assert "Using cache" not in built(dockerfile, files={"f": "2"}).stdout


def test_writes_to_a_bind_are_thrown_away(made):
    dockerfile = (
        "FROM busybox\nRUN --mount=target=/ctx,rw echo new > /ctx/f && cp /ctx/f /copy\n"
        "RUN --mount=target=/ctx cat /ctx/f >> /copy\n"
    )
    assert made(dockerfile, "cat /copy", files={"f": "old\n"}) == "new\nold\n"


def test_cache_outlives_builds_and_no_id_escapes(built, made, engine):
    step = "FROM busybox\nRUN --mount=type=cache,target=/c,id=../../../x,uid=7,gid=8,mode=0751"
    built(f"{step} echo 1 >> /c/log")
    second = f"{step} echo 2 >> /c/log; cp /c/log /log; stat -c '%u %g %a' /c >> /log"
    assert made(second, "ls -d /c; cat /log") == "1\n2\n7 8 751\n"
    records = engine.home.glob("data/cache-mounts/*/record.json")
    [folder] = [path.parent for path in records if "../../../x" in path.read_text()]
    assert len(folder.name) == 64
    assert (folder / "0/log").read_text() == "1\n2\n"


def test_cache_from_a_stage_source_and_read_only(made):
    dockerfile = (
        "FROM busybox AS seed\nRUN mkdir -p /s && echo seeded > /s/f\n"
        "FROM busybox\n"
        "RUN --mount=type=cache,target=/c,from=seed,source=s cat /c/f > /a; echo more > /c/g\n"
        "RUN --mount=type=cache,target=/c,from=seed,source=s,ro "
        "cat /c/f /c/g >> /a; touch /c/h 2>/dev/null || echo refused >> /a\n"
    )
    assert made(dockerfile, "cat /a") == "seeded\nseeded\nmore\nrefused\n"


def test_tmpfs_size_and_no_trace(made):
    dockerfile = (
        "FROM busybox\nRUN --mount=type=tmpfs,target=/t/u,size=64k "
        "df -k /t/u | tail -1 | awk '{print $2}' > /size; echo x > /t/u/x\n"
    )
    assert made(dockerfile, "ls -d /t; cat /size") == "64\n"


def test_secret_and_ssh_mounts_are_optional(built):
    mounts = "--mount=type=secret,id=x --mount=type=ssh,id=x"
    assert "Successfully" in built(f"FROM busybox\nRUN {mounts} test ! -e /run/secrets/x").stdout


def test_a_mount_point_below_a_removed_directory_leaves_no_trace(made):
    """The image's layers hide what lies under them: the mount point is made, and removed."""
    dockerfile = (
        "FROM busybox\nRUN mkdir -p /d/e && touch /d/e/f\nRUN rm -r /d\n"
        "RUN --mount=type=tmpfs,target=/d/e/m echo x > /d/e/m/x; touch /ran\n"
    )
    assert made(dockerfile, "ls -d /d /ran; true") == "/ran\n"


def test_a_symlink_planted_in_a_cache_mount_cannot_escape(built, tmp_path):
    """As the source of another step's mount (CVE-2024-23651)."""
    (tmp_path / "secret").write_text("host file\n")
    done = built(
        f"FROM busybox\nRUN --mount=type=cache,target=/c,id=planted ln -sfn {tmp_path} /c/way\n"
        "RUN --mount=type=cache,target=/c,id=planted,source=way cat /c/secret\n",
        check=False,
    )
    assert '"/way": not found' in done.stderr
    assert "host file" not in done.stdout


def test_networks_of_single_steps(made):
    dockerfile = (
        "FROM busybox\nRUN --network=none ls /sys/class/net > /seen\n"
        "RUN --network=default ls -d /sys/class/net/eth0 >> /seen\n"
    )
    assert made(dockerfile, "cat /seen") == "lo\n/sys/class/net/eth0\n"


def test_steps_that_lock_two_caches_in_either_order_do_not_deadlock(built):
    first, two = (f"--mount=type=cache,sharing=locked,target=/{name}" for name in ("one", "two"))
    done = built(
        f"FROM busybox AS a\nRUN {first} {two} touch /a\n"
        f"FROM busybox AS b\nRUN {two} {first} touch /b\n"
        "FROM a\nCOPY --from=b /b /\n"
    )
    assert "Successfully built" in done.stdout
