"""A shop of real programs for the night of sites: nginx, gunicorn behind it, and PostgreSQL.

The front page reads a table. No container has a health check, and in no fault does one end: only
the site shows what is wrong. The database's image comes from `import_databases`.
"""

import time
from contextlib import contextmanager

from integration.backup.databases import POSTGRES
from integration.internet.counted import HOST_MOUNTS

HOST_VOLUMES = [f"--volume={mount}" for mount in HOST_MOUNTS]
_DATABASE = POSTGRES.replace("/pg", "/tmp/pg")
_APPLICATION = r"""
cat >/tmp/shop.py <<'END'
import glob, subprocess

def application(_request, start_response):
    psql = max(glob.glob("/usr/lib/postgresql/*/bin/psql"))
    query = [psql, "-h", "127.0.0.1", "-U", "shop", "-Atc", "select name from goods", "postgres"]
    goods = subprocess.check_output(query)
    start_response("200 OK", [("Content-Type", "text/plain")])
    return [goods]
END
exec /usr/bin/gunicorn --chdir /tmp --bind 127.0.0.1:8000 --workers 2 shop
"""
_FRONT = r"""
cat >/tmp/nginx.conf <<'END'
daemon off; user root; pid /tmp/pid; events {}
http {
  client_body_temp_path /tmp; proxy_temp_path /tmp; fastcgi_temp_path /tmp;
  uwsgi_temp_path /tmp; scgi_temp_path /tmp;
  log_format agents $http_user_agent; access_log /tmp/asked agents;
  server { location / { proxy_pass http://127.0.0.1:8000; } }
}
END
exec /usr/sbin/nginx -e stderr -c /tmp/nginx.conf
"""
_SCHEMA = """create role shop login; create table goods (name text);
insert into goods values ('tea'); grant select on goods to shop"""


def _run_sql(night, name, statement, *flags, check=True):
    psql = "psql", "-U", "admin", "-c", statement, "postgres"
    return night.docker("exec", *flags, f"{name}-db", *psql, check=check)


@contextmanager
def _open_shop(night, name):
    """Run the three containers in one network namespace, until the engine has seen them serve."""
    beside = f"--network=container:{name}"
    night.run(name, _FRONT, f"-l=org.sampan.domain={name}.test:80", *HOST_VOLUMES)
    database = "-e", "POSTGRES_USER=admin", "--stop-signal=INT", "databases", "sh", "-c", _DATABASE
    night.docker("run", "-d", f"--name={name}-db", beside, *database)
    night.run(f"{name}-app", _APPLICATION, beside, *HOST_VOLUMES)
    try:
        deadline = time.monotonic() + 180
        while (said := _run_sql(night, name, _SCHEMA, check=False)).returncode:
            assert time.monotonic() < deadline, said.stderr
            time.sleep(2)
        night.await_status(name, 200)
        night.await_own_request(name, after=night.count_own_requests(name))
        yield
    finally:
        night.docker("rm", "-f", f"{name}-app", f"{name}-db", name)


def refused_login(night, name):
    with _open_shop(night, name):
        _run_sql(night, name, "alter role shop nologin")
        yield f"site {name}.test", r"/ answers with status 500"
        _run_sql(night, name, "alter role shop login")
        yield "answered again"


def locked_table(night, name):
    with _open_shop(night, name):
        _run_sql(night, name, "begin; lock table goods; select pg_sleep(3600)", "-d")
        yield f"site {name}.test", r"/ doesn't answer within"
        sleepers = "from pg_stat_activity where wait_event = 'PgSleep'"
        _run_sql(night, name, f"select pg_terminate_backend(pid) {sleepers}")
        yield "answered again"


def forgotten_application(night, name):
    """The owner stops gunicorn, and nginx stays."""
    with _open_shop(night, name):
        night.docker("stop", f"{name}-app")
        yield f"site {name}.test", r"/ answers with status 502"
        night.docker("start", f"{name}-app")
        yield "answered again"


def maintenance(night, name):
    """The owner restarts the database and reloads both servers, while visitors come."""
    with _open_shop(night, name):
        night.docker("restart", f"{name}-db")
        night.docker("kill", "-s", "HUP", name, f"{name}-app")
        night.linger(name, "/")


FAULTS = [refused_login, locked_table, forgotten_application]
WORKS = [maintenance]
