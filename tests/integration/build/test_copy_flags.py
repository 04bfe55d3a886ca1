"""COPY and ADD with the flags of the language beyond the classic one, by the real client."""

import pytest

from support.tarballs import make_tar, member, packed

COPIES = [
    ("COPY --parents a/b/x.txt a/y.md /o/", ". ./a ./a/b ./a/b/x.txt ./a/y.md"),
    ("COPY --parents ./a/./b/x.txt /o", ". ./b ./b/x.txt"),
    ("COPY --parents **/*.txt /o/", ". ./a ./a/b ./a/b/x.txt ./top.txt"),
    ("COPY --parents a/b /o/", ". ./a ./a/b ./a/b/x.txt ./a/b/z.go"),
    ("COPY --exclude=*.md --exclude=**/*.go a /o/", ". ./b ./b/x.txt"),
    ("COPY --exclude=top.* *.txt a /o/", ". ./b ./b/x.txt ./b/z.go ./y.md"),
    ("COPY --parents --exclude=**/*.txt a /o/", ". ./a ./a/b ./a/b/z.go ./a/y.md"),
    ("COPY --link a /o", ". ./b ./b/x.txt ./b/z.go ./y.md"),
    ("ADD --link=true top.txt /o/n", ". ./n"),
    ("ADD t.gz /o/", ". ./in"),
    ("ADD --unpack=false t.gz /o/", ". ./t.gz"),
    ("ADD --unpack t.gz /o/", ". ./in"),
    ("COPY <<one <<two /o/\n1\none\n2\ntwo", ". ./one ./two"),
]


def test_what_is_copied(made):
    """Each line copies into a folder of its own."""
    files = dict.fromkeys(("a/b/x.txt", "a/b/z.go", "a/y.md", "top.txt"), b"")
    files["t.gz"] = packed(member("in"), compression="gz")
    lines = [line.replace(" /o", f" /o/{chr(97 + at)}") for at, (line, _) in enumerate(COPIES)]
    script = "for d in /o/*; do cd $d; echo $(find . | sort); done"
    output = made("\n".join(["FROM busybox", *lines]), script, files=files)
    assert output.splitlines() == [expected for _, expected in COPIES]


def test_symbolic_modes(made, put):
    context = put("", {"d/tool": "", "d/text": ""})
    (context / "d/tool").chmod(0o700)
    (context / "d/text").chmod(0o600)
    dockerfile = "FROM busybox\nCOPY --chmod=u=rwX,go=rX d /o/\nCOPY --chmod=+x d/text /p\n"
    assert made(dockerfile, "stat -c %a /o /o/tool /o/text /p") == "755\n755\n644\n711\n"


def test_copy_link_never_reads_the_destination(made):
    dockerfile = "FROM busybox\nRUN mkdir /real && ln -s /real /way\nCOPY --link f /way/\n"
    assert made(dockerfile, "ls /real; ls -d /way/f", files={"f": "x"}) == "/way/f\n"


def test_a_copy_link_layer_is_reused_on_another_base(built, shown, inspected):
    """New folders would get another time, so that a layer made anew has another digest."""

    def build(base, line, name="t-base"):
        done = built(f"FROM busybox\nRUN echo {base} >/base\n{line}", "-t", name, files={"f": "x"})
        return "Using cache" in done.stdout.rpartition("Step 3")[2]

    linked = "COPY --link --chmod=600 f /new/folder/"
    assert not build("one", linked, "t-base-one")
    assert build("two", linked)
    first, two = (inspected(name)["RootFS"]["Layers"] for name in ("t-base-one", "t-base"))
    assert (first[-2] == two[-2], first[-1] == two[-1]) == (False, True)
    output = shown("t-base", "cat /base /new/folder/f; stat -c %a /new/folder/f /bin")
    assert output == "two\nx600\n755\n"
    assert not build("three", "COPY --link --chmod=644 f /new/folder/")
    assert not build("four", "COPY f /new/folder/")
    assert not build("five", "COPY f /new/folder/")


def test_a_symlink_cannot_escape_the_image(built, made, tmp_path):
    """COPY --from through an absolute link, and a destination that is one."""
    (tmp_path / "host-file").write_text("host")
    base = f"FROM busybox AS one\nRUN ln -s {tmp_path}/host-file /out && ln -s {tmp_path} /way\n"
    done = built(f"{base}FROM busybox\nCOPY --from=one /out /stolen\n", check=False)
    assert done.returncode != 0
    assert "stat out: file does not exist" in done.stderr
    assert made(f"{base}COPY f /way/planted\n", f"cat {tmp_path}/planted", files={"f": "x"}) == "x"
    assert not (tmp_path / "planted").exists()


def test_platform_arguments_and_expansion(made):
    dockerfile = (
        "ARG V=latest\nFROM --platform=$BUILDPLATFORM busybox:${V} AS Build\n"
        "ARG TARGETPLATFORM\nARG TARGETARCH\nARG TARGETOS=mine\nARG BUILDOS\n"
        "ENV D=/o\nWORKDIR $D\nCOPY ${D#/}ne $D/$TARGETARCH\n"
        "RUN echo $TARGETPLATFORM $BUILDOS $TARGETOS > p\n"
    )
    output = made(dockerfile, "cat /o/p /o/amd64", "--target", "BUILD", files={"one": "one"})
    assert output == "linux/amd64 linux mine\none"


def test_heredocs(made):
    dockerfile = (
        "FROM busybox\nARG who=me\n"
        "RUN <<EOF\necho one > /a\necho two >> /a\nEOF\n"
        "RUN <<EOF\n#!/bin/busybox sh\necho script $0 | sed 's/ .*//' >> /a\nEOF\n"
        'COPY <<-x <<"y" /d/\n\thello $who\n\tx\nhello $who\ny\nCOPY <<EOF /here\nalone\nEOF\n'
    )
    output = made(dockerfile, "cat /a /d/x /d/y /here")
    assert output == "one\ntwo\nscript\nhello me\nhello $who\nalone\n"


@pytest.mark.parametrize("name", ["Dockerfile.dockerignore", ".dockerignore"])
def test_ignore_files(engine, shown, name):
    files = {
        name: b"*\n!keep\n",
        "keep": b"",
        "drop": b"",
        "Dockerfile": b"FROM busybox\nCOPY . /o/",
    }
    engine.docker("build", "-t", "t-ignore", "-", stdin=make_tar(files))
    assert shown("t-ignore", "ls /o") == "keep\n"


def test_warnings_by_rule_and_as_errors(built, context):
    done = built("from busybox AS Base\nRUN true\nMAINTAINER me\nCMD echo $x\nLABEL a=$nosuch\n")
    assert "[Warning] StageNameCasing: Stage name 'Base' should be lowercase (l" in done.stdout
    assert "[Warning] MaintainerDeprecated: " in done.stdout
    assert "[Warning] UndefinedVar: Usage of undefined variable '$nosuch' (line 5)" in done.stdout
    (context / ".dockerignore").write_text("secret\n")
    done = built(
        "# check=skip=FromAsCasing;error=true\nFROM busybox\nCOPY Dockerfile secret /\n",
        check=False,
    )
    assert "lint violation found for rules: CopyIgnoredFile" in done.stderr
    done = built("# check=skip=all\nfrom busybox AS Base\nMAINTAINER me\n")
    assert "[Warning]" not in done.stdout
