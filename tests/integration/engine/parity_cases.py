"""Shell scripts that have the same output with Docker and with Sampan.

test_parity.py runs them on Sampan, and `scripts/reliability engine-parity` on dockerd.
"""

import os
import subprocess

PRELUDE = 'docker() { "$CLIENT" "$@"; }\n'
CASES = {
    "short passwd and group lines": (
        r"""
echo app:x:1000:1001::/home/app >passwd
echo staff:x:50 >group
printf 'FROM busybox\nCOPY passwd group /etc/\n' >Dockerfile
docker build -q -t users . >&2
docker run --rm --network none -u 1000 users id -g
docker run --rm --network none -u app:staff users sh -c 'echo $(id -u) $(id -g) $HOME'
""",
        "1001\n1000 50 /home/app\n",
    ),
    "a download with brackets in its name": (
        r"""
echo font >'a[1].txt'
busybox httpd -f -p "127.0.0.1:$PORT" &
trap "kill $!" EXIT
until busybox nc 127.0.0.1 "$PORT" </dev/null >&2; do sleep 0.1; done
printf 'FROM scratch\nADD http://127.0.0.1:%s/a[1].txt /d/\n' "$PORT" >Dockerfile
docker build -o out .
ls out/d
""",
        "a[1].txt\n",
    ),
    "a heredoc with a space": (
        r"""
printf 'FROM busybox\nRUN cat << EOF > /f\nhello\nEOF\n' >Dockerfile
printf 'RUN <<  EOF\necho again >>/f\nEOF\nFROM scratch\nCOPY --from=0 /f /\n' >>Dockerfile
docker build --network none -o out .
cat out/f
""",
        "hello\nagain\n",
    ),
    "hard links in a local export": (
        r"""
printf 'FROM busybox\nRUN mkdir /d && echo x >/d/a && ln /d/a /d/b && ln /d/a /d/c\n' >Dockerfile
printf 'FROM scratch\nCOPY --from=0 /d /\n' >>Dockerfile
docker build --network none -o out .
cat out/a out/b out/c
""",
        "x\nx\nx\n",
    ),
    "a bake secret with only an id": (
        r"""
printf 'FROM busybox\nRUN --mount=type=secret,id=foo cp /run/secrets/foo /f\n' >Dockerfile
printf 'FROM scratch\nCOPY --from=0 /f /\n' >>Dockerfile
printf 'target "default" {\nsecret = ["id=foo"]\noutput = ["out"]\n}\n' >docker-bake.hcl
export foo=value
docker buildx bake
cat out/f
""",
        "value",
    ),
    "a prune with enough free space": (
        r"""
printf 'FROM busybox\nRUN cat /proc/sys/kernel/random/uuid >/f\n' >Dockerfile
printf 'FROM scratch\nCOPY --from=0 /f /\n' >>Dockerfile
docker build --network none -o first .
docker builder prune -f --min-free-space 1mb >&2
docker build --network none -o second .
cmp first/f second/f && echo cached
""",
        "cached\n",
    ),
}


def run_case(script, client, host, directory, port):
    """Run a script in an empty directory, with a free loopback port in $PORT."""
    variables = {"CLIENT": str(client), "DOCKER_HOST": host, "PORT": str(port)}
    variables["DOCKER_CONFIG"] = str(directory / ".docker")
    options = {"cwd": directory, "env": os.environ | variables, "capture_output": True}
    return subprocess.run(["sh", "-ec", PRELUDE + script], check=False, text=True, **options)
