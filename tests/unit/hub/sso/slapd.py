"""A company's directory on loopback: Debian's slapd with a few people and groups."""

import subprocess

import trustme

from support.ports import find_free_port
from support.programs import program
from unit.hub.servers import Program

AUTHORITY = trustme.CA()
BASE = "dc=yard,dc=example"
SERVICE = f"cn=hub,{BASE}"
SERVICE_PASSWORD = "service-7"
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


class Slapd(Program):
    """`most`: entries that a search shows."""

    def __init__(self, home, *, most: int = 500) -> None:
        (home / "data").mkdir()
        AUTHORITY.cert_pem.write_to_path(home / "ca.pem")
        mine = AUTHORITY.issue_cert("127.0.0.1")
        mine.cert_chain_pems[0].write_to_path(home / "cert.pem")
        mine.private_key_pem.write_to_path(home / "key.pem")
        self.home = home
        self.log = home / "log"
        self._conf = home / "slapd.conf"
        self._conf.write_text(_CONF.format(home=home, base=BASE, service=SERVICE, most=most))
        self.port = find_free_port()
        self.tls_port = find_free_port()
        self._run("slapadd", "-f", self._conf, text=_TREE)

    def start(self):
        urls = f"ldap://{self.address} ldaps://127.0.0.1:{self.tls_port}"
        self.launch(program("slapd"), "-d", "0", "-f", self._conf, "-h", urls)

    def _run(self, name: str, *words: object, text: str = "") -> None:
        subprocess.run([program(name), *words], input=text, text=True, check=True)

    def _change(self, tool: str, *words: object, text: str = "") -> None:
        root = ("-x", "-H", f"ldap://{self.address}", "-D", f"cn=root,{BASE}", "-w", "root-7")
        self._run(tool, *root, *words, text=text)

    def add(self, name: str) -> None:
        text = f"dn: uid={name},ou=people,{BASE}\nobjectClass: inetOrgPerson\nuid: {name}\n"
        text += f"cn: {name} X\nsn: X\nmail: {name}@yard.example\nuserPassword: ahoy-company-1\n"
        self._change("ldapadd", text=text)

    def remove(self, name: str) -> None:
        self._change("ldapdelete", f"uid={name},ou=people,{BASE}")

    def set_group(self, name: str, *members: str) -> None:
        lines = "".join(f"member: uid={member},ou=people,{BASE}\n" for member in members)
        text = f"dn: cn={name},ou=groups,{BASE}\nobjectClass: groupOfNames\ncn: {name}\n{lines}"
        self._change("ldapadd", text=text)

    def remove_group(self, name: str) -> None:
        self._change("ldapdelete", f"cn={name},ou=groups,{BASE}")
