"""A company's directory on loopback: Debian's slapd with a few people and groups."""

import shutil
import socket
import subprocess
import tempfile
from pathlib import Path

import trustme

from programs import program
from unit.hub.running import wait_for_server

AUTHORITY = trustme.CA()
BASE = "dc=yard,dc=example"
SERVICE, SERVICE_PASSWORD = f"cn=hub,{BASE}", "service-7"
_CONF = """
include /etc/ldap/schema/core.schema
include /etc/ldap/schema/cosine.schema
include /etc/ldap/schema/inetorgperson.schema
modulepath /usr/lib/ldap
moduleload back_mdb
moduleload memberof
pidfile {home}/pid
TLSCACertificateFile {home}/ca.pem
TLSCertificateFile {home}/cert.pem
TLSCertificateKeyFile {home}/key.pem
{strict}
sizelimit {most}
database mdb
suffix "{base}"
rootdn "cn=root,{base}"
rootpw root-7
directory {home}/data
overlay memberof
access to attrs=userPassword by anonymous auth by self read by * none
access to * by dn.exact="{service}" read by self read by * none
"""
_TREE = f"""
dn: {BASE}
objectClass: organization
objectClass: dcObject
dc: yard
o: yard

dn: {SERVICE}
objectClass: organizationalRole
objectClass: simpleSecurityObject
cn: hub
userPassword: {SERVICE_PASSWORD}

dn: ou=people,{BASE}
objectClass: organizationalUnit
ou: people

dn: ou=groups,{BASE}
objectClass: organizationalUnit
ou: groups
"""


def _person(name: str, password: str) -> str:
    return (
        f"dn: uid={name},ou=people,{BASE}\nobjectClass: inetOrgPerson\nuid: {name}\ncn: {name} X\n"
        f"sn: X\nmail: {name}@yard.example\nuserPassword: {password}\n"
    )


class Slapd:
    """`encrypted_only`: refuses passwords before STARTTLS. `most`: entries that a search shows."""

    def __init__(self, *, encrypted_only: bool = False, most: int = 500) -> None:
        self.home = Path(tempfile.mkdtemp(prefix="hub-slapd-"))
        (self.home / "data").mkdir()
        AUTHORITY.cert_pem.write_to_path(self.home / "ca.pem")
        mine = AUTHORITY.issue_cert("127.0.0.1")
        mine.cert_chain_pems[0].write_to_path(self.home / "cert.pem")
        mine.private_key_pem.write_to_path(self.home / "key.pem")
        strict = "security simple_bind=128" if encrypted_only else ""
        facts = {"home": self.home, "base": BASE, "service": SERVICE, "most": most}
        self._conf = self.home / "slapd.conf"
        self._conf.write_text(_CONF.format(**facts, strict=strict))
        self.port, self.tls_port = _free_ports()
        self._process = None
        self._run("slapadd", "-f", self._conf, text=_TREE)

    def _run(self, name: str, *words: object, text: str = "") -> None:
        command = [program(name), *map(str, words)]
        done = subprocess.run(command, input=text, text=True, capture_output=True, check=False)
        assert done.returncode == 0, done.stderr

    def _change(self, tool: str, *words: object, text: str = "") -> None:
        url = f"ldap://127.0.0.1:{self.port}"
        root = ("-x", "-H", url, "-D", f"cn=root,{BASE}", "-w", "root-7")
        self._run(tool, *root, *words, text=text)

    def add(self, name: str, password: str = "ahoy-company-1") -> None:
        self._change("ldapadd", text=_person(name, password))

    def remove(self, name: str) -> None:
        self._change("ldapdelete", f"uid={name},ou=people,{BASE}")

    def set_group(self, name: str, *members: str) -> None:
        lines = "".join(f"member: uid={each},ou=people,{BASE}\n" for each in members)
        text = f"dn: cn={name},ou=groups,{BASE}\nobjectClass: groupOfNames\ncn: {name}\n{lines}"
        self._change("ldapadd", text=text)

    def remove_group(self, name: str) -> None:
        self._change("ldapdelete", f"cn={name},ou=groups,{BASE}")

    def __enter__(self):
        urls = f"ldap://127.0.0.1:{self.port} ldaps://127.0.0.1:{self.tls_port}"
        words = [program("slapd"), "-d", "0", "-f", str(self._conf), "-h", urls]
        self._process = subprocess.Popen(words, stderr=subprocess.DEVNULL)
        wait_for_server(self._process, lambda: _listens(self.port), lambda: "slapd doesn't answer")
        return self

    def __exit__(self, *_):
        self._process.terminate()
        self._process.wait(60)
        shutil.rmtree(self.home)


def _free_ports() -> list[int]:
    with socket.create_server(("127.0.0.1", 0)) as a, socket.create_server(("127.0.0.1", 0)) as b:
        return [a.getsockname()[1], b.getsockname()[1]]


def _listens(port: int) -> bool:
    with socket.socket() as found:
        return found.connect_ex(("127.0.0.1", port)) == 0
