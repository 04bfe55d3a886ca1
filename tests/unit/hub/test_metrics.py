"""Health and figures: who may see them, and that they count."""

import re

from sqlalchemy import select

from sampan.hub.db.schema import audit_log
from unit.hub.running import RunningRegistry, shown_repository
from unit.hub.whole import Tool, WholeHub, basic


def figures(answer):
    samples = re.findall(r"^([^#\s]\S*) (\S+)$", answer.body.decode(), re.MULTILINE)
    return {name: float(value) for name, value in samples}


def test_health_needs_no_login_but_metrics_do(harbour):
    assert harbour.get("/healthz").body == b"ok\n"
    assert harbour.get("/metrics").status == 401
    assert harbour.get("/metrics", Authorization=basic("alice")).status == 401
    root = Tool(harbour, "root-admin")
    small = root.make_token("repo:public_read", "p")
    harbour.push("alice/counted", "1", who="alice")
    given = basic("root-admin", small.json["token"])
    answer = harbour.get("/metrics", Authorization=given)
    assert answer.headers["Content-Type"].startswith("text/plain")
    metrics = figures(answer)
    assert metrics['sampan_hub_requests_total{part="registry",method="PUT",code="201"}'] >= 1
    assert metrics['sampan_hub_requests_total{part="pages",method="GET",code="401"}'] >= 2
    assert metrics["sampan_hub_tags"] == 1
    assert metrics["sampan_hub_requests_active"] == 1
    assert metrics["sampan_hub_disk_free_bytes"] > 0


def test_without_accounts(tmp_path):
    with WholeHub(tmp_path, accounts=False) as hub:
        assert hub.get("/healthz").status == 200
        assert figures(hub.get("/metrics"))["sampan_hub_repositories"] == 0


def test_pulls_of_private_images_are_in_the_audit_log(tmp_path):
    with RunningRegistry(tmp_path) as hub:
        hub.write(shown_repository, "a/secret", is_private=True)
        for name in ("a/secret", "a/open"):
            hub.push_image("1", name=name)
            for _ in range(2):
                hub.get(f"/v2/{name}/manifests/1")
        hub.run(hub.parts.pulls.flush())
        pulled = select(audit_log.c.name, audit_log.c.data).where(audit_log.c.action == "repo.pull")
        rows = hub.select(pulled)
        assert rows == [("a/secret", '{"reference":"1","times":"2"}')]
