"""Each function that buildx has (docs/bake-stdlib.md there), with the value that buildx gives."""

import re
from base64 import b64encode

import pytest
from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.hazmat.primitives.asymmetric.padding import PKCS1v15
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from sampan.cli.bake.bakefile import BakeFile
from sampan.cli.bake.functions import FUNCTIONS, SPECIAL_FORMS
from sampan.cli.bake.values import to_text
from sampan.errors import SampanError
from sampan.lib.jsontext import encode

VALUES = r"""
absolute(-3.5) -> 3.5
add(1, "2") -> 3
and(true, "false") -> false
base64decode("aGk=") -> hi
base64encode("hé") -> aMOp
basename("/a/b/") -> b
strlen(bcrypt("x", 4)) -> 60
byteslen("hé") -> 3
bytesslice("hello", 1, 2) -> el
can(parseint("x", 10)) -> false
ceil(-1.2) -> -1
chomp("a\n\n\r\n") -> a
chunklist(["a", "b", "c"], 2) -> [["a","b"],["c"]]
cidrhost("10.9.16.0/20", -2) -> 10.9.31.254
cidrnetmask("10.9.16.0/20") -> 255.255.240.0
cidrsubnet("10.32.0.0/12", 4, 2) -> 10.34.0.0/16
cidrsubnets("10.1.0.0/16", 4, 8, 4) -> ["10.1.0.0/20","10.1.16.0/24","10.1.32.0/20"]
coalesce(null, 7, "b") -> 7
coalescelist([], ["b"]) -> ["b"]
compact(["a", "", "b", ""]) -> ["a","b"]
concat(["a"], [1, "b"]) -> ["a",1,"b"]
contains(["1", "b"], 1) -> false
convert(["b", "a", "b"], set(string)) -> ["a","b"]
csvdecode("a,b\n1,\"x,y\"") -> [{"a":"1","b":"x,y"}]
dirname("a//b/../c") -> a
distinct(["b", "a", "b"]) -> ["b","a"]
divide(10, 4) -> 2.5
element(["a", "b", "c"], 4) -> b
equal("1", 1) -> false
flatten([["a"], [], ["b", ["c"]]]) -> ["a","b","c"]
floor(-1.2) -> -2
format("%s-%03d %-3s|%x %t", "a", 7, "l", 255, true) -> a-007 l  |ff true
format("%q %v %.2f%%", "q", [1], 2) -> "q" [1] 2.00%
formatdate("EEEE, DD-MMM-YY h:mm AA ZZZ", "2018-01-02T23:12:01Z") -> Tuesday, 02-Jan-18 23:12 PM UTC
formatlist("%s-%s", ["a", "b"], "x") -> ["a-x","b-x"]
formattimestamp("X", "2020-01-01T00:00:00Z") -> 1577836800
greaterthan(2, 1) -> true
greaterthanorequalto(1, 1) -> true
hasindex(["a"], 1) -> false
homedir() != "" -> true
indent(2, "a b") -> a b
index(["a", "b"], 1) -> b
indexof(["a", "b"], "b") -> 1
int(-3.9) -> -3
join(",", ["a", "b"], [3]) -> a,b,3
jsondecode("{\"a\":[1,2.5]}").a[1] -> 2.5
jsonencode({ b = "<", a = null, c = 1.50 }) -> {"a":null,"b":"\u003c","c":1.5}
keys({ b = 1, a = 2 }) -> ["a","b"]
length(["a", "b"]) -> 2
lessthan(1, 2) -> true
lessthanorequalto(3, 2) -> false
log(8, 2) -> 3
lookup({ 21 = "x" }, 21, "d") -> x
lower("ÀB") -> àb
max(1, 5, 3) -> 5
md5("a") -> 0cc175b9c0f1b6a831c399e269772661
merge({ a = 1, b = 2 }, { b = 3 }) -> {"a":1,"b":3}
min(1, 5, -3) -> -3
modulo(-7, 3) -> -1
multiply(3, "4") -> 12
negate(3) -> -3
not(true) -> false
notequal(1, 2) -> true
or(false, true) -> true
parseint("ff", 16) -> 255
pow(2, 10) -> 1024
range(1, 3, 0.5) -> [1,1.5,2,2.5]
regex("(\\d+)-(\\d+)", "on 2019-02") -> ["2019","02"]
regex_replace("v1.2", "^v(\\d+)\\.(?P<b>.*)$", "$${b}.$1") -> 2.1
regexall("(?P<l>[[:alpha:]])(?P<n>[0-9])?", "a1b") -> [{"l":"a","n":"1"},{"l":"b","n":null}]
replace("1.2.3", ".", "-") -> 1-2-3
reverse("abc") -> cba
reverselist(["a", "b"]) -> ["b","a"]
rfc3339parse("2024-02-29T01:02:03Z").year_day -> 60
sanitize("a.b/c d_é-1") -> a_b_c_d__-1
semvercmp("1.4.2", "^1.2, <1.5 || 3.x") -> true
sethaselement(["a"], "a") -> true
setintersection(["b", "a", "c"], ["a", "b"]) -> ["a","b"]
setproduct(["a", "b"], ["x"]) -> [["a","x"],["b","x"]]
setsubtract(["c", "a", "b"], ["a"]) -> ["b","c"]
setsymmetricdifference(["a", "b"], ["b", "c"]) -> ["a","c"]
setunion([3, 10], [2]) -> [2,3,10]
sha1("a") -> 86f7e437faa5a7fce15d1ddcb9eaeaea377667b8
substr(sha256("a"), 0, 8) -> ca978112
substr(sha512("a"), 0, 8) -> 1f40fc92
signum(-4) -> -1
slice(["a", "b", "c", "d"], 1, 3) -> ["b","c"]
sort(["b", "C", "10", "9"]) -> ["10","9","C","b"]
split(",", "a,b,") -> ["a","b",""]
strlen("héé") -> 3
substr("hello", -3, 2) -> ll
subtract(5, 2.5) -> 2.5
timeadd("2017-11-22T00:00:00+01:00", "-1h30m") -> 2017-11-21T22:30:00+01:00
strlen(timestamp()) -> 20
title("hello o'neil a_b 1st") -> Hello O'Neil A_b 1st
trim("--a-b--", "-") -> a-b
trimprefix("v1", "v") -> 1
trimspace("  a\n") -> a
trimsuffix("a.go", ".go") -> a
try(nosuch, parseint("x", 10), 7) -> 7
unixtimestampparse(1577836800).weekday_name -> Wednesday
upper("ab") -> AB
urlencode("a b&c/é~*") -> a+b%26c%2F%C3%A9~%2A
uuidv4() != uuidv4() -> true
uuidv5("dns", "tada") -> faa898db-9b9d-5b75-86a9-149e7bb8e3b8
values({ b = 1, a = 2 }) -> [2,1]
zipmap(["a", "b"], [1, "x"]) -> {"a":1,"b":"x"}
1 + 2 * 3 - 4 / 2 -> 5
0.1 + 0.2 -> 0.3
5 > "3" && !false -> true
{ for s in ["a", "ab", "b"] : substr(s, 0, 1) => s... } -> {"a":["a","ab"],"b":["b"]}
[{ a = 1 }, { a = 2 }][*].a -> [1,2]
max([1, 5, 3]...) -> 5
"%{ for x in ["a", "b"] }<${x}>%{ endfor }" -> <a><b>
"%{ if 1 > 2 }x%{ else }y%{ endif }" -> y
"a  ${~ "b" ~}  c" -> abc
"${"nested ${"deep"} }"}" -> nested deep }
"""


def evaluate(expression):
    file = BakeFile({}, {})
    file.add_text("x.hcl", f"value = {expression}")
    value = file.get_variable("value")
    if isinstance(value, list | dict):
        return encode(value, sort_keys=True, escape_html=True)
    return to_text(value)


@pytest.mark.parametrize("line", VALUES.strip().split("\n"))
def test_expressions_have_the_values_that_buildx_gives(line):
    expression, _, value = line.rpartition(" -> ")
    assert evaluate(expression) == value


def test_a_secret_is_decrypted():
    key = rsa.generate_private_key(public_exponent=65537, key_size=2048)
    text = key.private_bytes(Encoding.PEM, PrivateFormat.TraditionalOpenSSL, NoEncryption())
    sealed = b64encode(key.public_key().encrypt(b"word", PKCS1v15())).decode()
    assert evaluate(f"rsadecrypt({encode(sealed)}, {encode(text.decode())})") == "word"


def test_every_function_has_a_case():
    called = set(re.findall(r"(\w+)\(", VALUES))
    assert {*FUNCTIONS, *SPECIAL_FORMS} - called == {"rsadecrypt"}


@pytest.mark.parametrize(
    ("expression", "message"),
    [
        ("nosuch(1)", "unknown function 'nosuch'"),
        ("upper()", "upper takes 1 arguments"),
        ('upper("a", "b")', "upper takes 1 arguments"),
        ("upper(null)", "None can't be part of a string"),
        ('format("%d", "x")', "'x' is not a number"),
        ('format("%s", "a", "b")', "has no placeholder for value 2"),
        ('formatdate("QQ", timestamp())', "QQ is not a valid date format specifier"),
        ('regex("x", "abc")', "'abc' doesn't match 'x'"),
        ('parseint("zz", 10)', "parseint: invalid literal"),
        ("try(nosuch, other)", "no argument of try has a value"),
        ("range(5000)", "more than 1024 values"),
        ('"a" + "b"', "'a' is not a number"),
        ('"" ? 1 : 2', "'' is neither true nor false"),
        ("[1, 2][5]", "5 not found in"),
        ('"\\q"', "invalid escape sequence"),
        ('"%{ if true }x"', "expected 'endif'"),
    ],
)
def test_invalid_expressions_report_the_reason(expression, message):
    with pytest.raises(SampanError, match=re.escape(message)):
        evaluate(expression)
