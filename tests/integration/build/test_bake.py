"""`buildx bake` builds what its file names, with one target as another's context."""

FILE = """
target "base" { dockerfile-inline = "FROM busybox\\nRUN echo from the base > /word" }
target "web" {
  context = "{here}"
  contexts = { first = "target:base" }
  tags = ["t-bake:1"]
}
group "default" { targets = ["web"] }
"""


def test_a_target_takes_another_as_its_context(engine, tmp_path):
    (tmp_path / "Dockerfile").write_text("FROM first\nRUN cat /word > /copy\n")
    file = tmp_path / "docker-bake.hcl"
    file.write_text(FILE.replace("{here}", str(tmp_path)))
    engine.sampan("buildx", "bake", "-f", file)
    assert engine.docker("run", "--rm", "t-bake:1", "cat", "/copy").stdout == "from the base\n"
    engine.docker("rmi", "t-bake:1")
