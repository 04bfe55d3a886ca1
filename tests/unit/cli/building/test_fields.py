"""Values of --output, --secret, --ssh and --cache-to."""

import pytest

from sampan.cli.building import fields


@pytest.mark.parametrize(
    ("text", "kind", "dest", "attributes"),
    [
        ("out", "local", "out", {}),
        ("-", "tar", "-", {}),
        ("type=local,dest=d", "local", "d", {}),
        ("type=oci", "oci", "-", {}),
        ("type=docker", "moby", "", {}),
        ("type=docker,dest=x.tar", "docker", "x.tar", {}),
        ("type=registry", "image", "", {"push": "true"}),
        ('type=image,"name=a,b",push=true', "image", "", {"name": "a,b", "push": "true"}),
        ("type=cacheonly", "cacheonly", "", {}),
    ],
)
def test_outputs(text, kind, dest, attributes):
    output = fields.parse_output(text)
    assert (output.kind, output.dest, output.attributes) == (kind, dest, attributes)


def test_secrets(tmp_path):
    (tmp_path / "s").write_bytes(b"file")
    environment = {"E": "value", "both": "variable"}
    for text, expected in (
        (f"id=a,src={tmp_path}/s", ("a", b"file")),
        (f"type=file,id=a,source={tmp_path}/s", ("a", b"file")),
        ("id=a,env=E", ("a", b"value")),
        ("type=env,id=E", ("E", b"value")),
        ("id=both", ("both", b"variable")),
        ("id=a,env=NOT_SET", ("a", b"")),
    ):
        name, read = fields.parse_secret(text, environment)
        assert (name, read()) == expected


def test_agents():
    assert fields.parse_agent("default", {"SSH_AUTH_SOCK": "/"}) == ("default", ["/"])
    assert fields.parse_agent("mine=/,/etc", {}) == ("mine", ["/", "/etc"])


def test_caches():
    assert fields.parse_cache_entry("x/y") == ("registry", {"ref": "x/y"})
    assert fields.parse_cache_entry("type=local,dest=d") == ("local", {"dest": "d"})


@pytest.mark.parametrize(
    ("text", "attributes"),
    [
        ("a.b=c=d", {"annotation.a.b": "c=d"}),
        ("index:a=b", {"annotation-index.a": "b"}),
        (
            "manifest[linux/arm64],index-descriptor:a=b:c",
            {"annotation-manifest[linux/arm64].a": "b:c", "annotation-index-descriptor.a": "b:c"},
        ),
    ],
)
def test_annotations_specify_their_level(text, attributes):
    assert fields.parse_annotation(text) == attributes


@pytest.mark.parametrize(
    ("kind", "text", "message"),
    [
        *(("output", text, ".") for text in ("dest=x", "type=local", "type=tar,x")),
        ("secret", "src=x", "secret missing ID"),
        ("secret", "id=a,color=red", "unexpected key 'color'"),
        ("secret", "id=a,src=/nowhere", "failed to stat"),
        ("secret", "id=a,type=wish", "unsupported secret type"),
        ("secret", "plain", "must be a key=value pair"),
        ("agent", "default", "SSH_AUTH_SOCK"),
        ("cache_entry", "ref=x", "type required"),
        ("annotation", "layer:a=b", "invalid annotation type"),
        ("annotation", "manifest[linux/arm64:a=b", "invalid annotation type"),
    ],
)
def test_invalid_values_are_refused(kind, text, message):
    environment = [{}] if kind in {"secret", "agent"} else []
    with pytest.raises(ValueError, match=message):
        getattr(fields, f"parse_{kind}")(text, *environment)
