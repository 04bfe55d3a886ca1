"""Packages in rpm's databases."""

import base64
import sqlite3
import struct
import zlib
from contextlib import closing

import pytest

from sampan.oci.packages.files import find_reader
from sampan.oci.packages.package import Package

INT32 = 4
TEXT = 6


def make_header(fields):
    index = b""
    data = b""
    for tag, value in fields.items():
        kind = INT32 if isinstance(value, int) else TEXT
        index += struct.pack(">IIII", tag, kind, len(data), 1)
        data += struct.pack(">i", value) if kind == INT32 else value.encode() + b"\0"
    return struct.pack(">II", len(fields), len(data)) + index + data


OPENSSL = make_header(
    {
        1000: "openssl-libs",
        1001: "3.0.7",
        1002: "27.el9",
        1003: 1,
        1014: "ASL 2.0",
        1022: "x86_64",
        1044: "openssl-3.0.7-27.el9.src.rpm",
    }
)
KEY = make_header({1000: "gpg-pubkey", 1001: "1", 1002: "2"})
# KEY, OPENSSL and a header of 3 KB in a hash with pages of 512 bytes, as db5.3_load writes it
BERKELEY = (
    "c-muNU|?WmfPh3%HU>@*g9(T^AYxn$m|*t_1qOzH3=H9Op7TfqLc|!6%mD!wAimg}5r-~53I-p*jJv0d47|S?zcG"
    "Gfd^#F=Lmx1!cv~<7=|iB124!wWX5=Vmgl2g}{4WB>|7ON@jEfk_%l{0c`JalB2P#dYd641_MDqiw7eJZ~5sl0*p"
    "?q#A{}q(a3*x62r0W)xCS|8qG8i%#F)%VB#XmDjc>qi(><kd>g~t|NG+TtB{MXP5KnlwL29=kC^8Z2kY7jn)2$Zi"
    "2;^!Bn<`oy`=;mZ56*Cy?8R(fa7@6y(=2(JlcMSGXFw!$%sIV}LH#1>?DF&<4g{adjE=txbD##s8IwX|;EKoKpnE"
    "#9s9QVLD;r@&#{#nuDp9d|zg;3+0`x0t=bKeB<lM;(F7)<m`^o$G`Oo8!d!QdX?Q)aBKP%#Q<4`A`n3QYrS@c17M"
    "n~@a%u<Xn}8vi3Q{-MP^xZ5`x|06H{IiP8Pb2R=(Wc+hN(*W0K{Ex`^=YpmI2>(07FpYm$zY)~w(1mn5bitjDk=k"
    "hl0K<dXVg"
)
PATHS = {"sqlite": "var/lib/rpm/rpmdb.sqlite", "ndb": "usr/lib/sysimage/rpm/Packages.db"}


def make_sqlite(path):
    with closing(sqlite3.connect(path)) as connection:
        connection.execute("PRAGMA journal_mode=WAL")
        connection.execute("CREATE TABLE Packages (hnum INTEGER PRIMARY KEY, blob BLOB NOT NULL)")
        connection.executemany("INSERT INTO Packages (blob) VALUES (?)", [(KEY,), (OPENSSL,)])
        connection.commit()
    return path.read_bytes()


def make_ndb():
    data = bytearray(4096)
    struct.pack_into("<4sIIII", data, 0, b"RpmP", 0, 1, 1, 3)
    for number, header in enumerate((KEY, OPENSSL), start=1):
        struct.pack_into("<4sIII", data, 16 + 16 * number, b"Slot", number, len(data) // 16, 1)
        blob = struct.pack("<4sIII", b"BlbS", number, 1, len(header)) + header
        data += blob + bytes(-len(blob) % 16)
    return bytes(data)


@pytest.mark.parametrize("form", ["sqlite", "ndb"])
def test_installed_packages(tmp_path, form):
    data = make_sqlite(tmp_path / "db") if form == "sqlite" else make_ndb()
    path = PATHS[form]
    assert list(find_reader(path)(data, path)) == [
        Package(
            *("rpm", "openssl-libs", "1:3.0.7-27.el9", "ASL 2.0", "x86_64"),
            source=path,
            origin="openssl",
        )
    ]


@pytest.mark.parametrize("data", [b"", b"RpmP", b"SQLite format 3\0" + bytes(90), b"SQLite"])
def test_damaged_databases_yield_no_packages(data):
    assert list(find_reader(PATHS["ndb"])(data, "x")) == []


def test_the_berkeley_database_of_older_releases():
    data = zlib.decompress(base64.b85decode(BERKELEY))
    path = "var/lib/rpm/Packages"
    packages = list(find_reader(path)(data, path))
    assert [
        (package.name, package.version, package.origin, len(package.licence))
        for package in packages
    ] == [
        ("openssl-libs", "1:3.0.7-27.el9", "openssl", 7),
        ("bash", "4.4.20-5.el8", "bash", 3007),
    ]
    damaged = data[:512] + data[512:].replace(b"\0\0\0\x01", b"\xff\xff\xff\xff")
    assert len(list(find_reader(path)(damaged, path))) <= 2


def test_an_sql_view_is_not_read_as_a_package_table(tmp_path):
    with closing(sqlite3.connect(tmp_path / "db")) as connection:
        connection.execute(
            "CREATE VIEW Packages AS WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i FROM n)"
            " SELECT i AS hnum, i AS blob FROM n"
        )
    path = PATHS["sqlite"]
    assert list(find_reader(path)((tmp_path / "db").read_bytes(), path)) == []
