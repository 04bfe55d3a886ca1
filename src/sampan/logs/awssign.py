"""AWS's signature of a request, version 4, and where its keys are found.

They are looked for with each request, since they may expire: in the environment (AWS_ACCESS_KEY_ID,
AWS_SECRET_ACCESS_KEY, AWS_SESSION_TOKEN), which is the daemon's, then in the credentials file of
AWS's tools, there under AWS_PROFILE. Without keys the request goes out unsigned, for the service to
say so.
https://docs.aws.amazon.com/IAM/latest/UserGuide/create-signed-request.html
"""

import os
import time
from hashlib import sha256
from hmac import digest
from pathlib import Path


def find_keys() -> tuple[str, str, str]:
    """Return the key's id, its secret and the session token; each may be empty."""
    found = os.environ
    if found.get("AWS_ACCESS_KEY_ID") and found.get("AWS_SECRET_ACCESS_KEY"):
        token = found.get("AWS_SESSION_TOKEN", "")
        return found["AWS_ACCESS_KEY_ID"], found["AWS_SECRET_ACCESS_KEY"], token
    path = found.get("AWS_SHARED_CREDENTIALS_FILE") or (
        found.get("HOME", "/root") + "/.aws/credentials"
    )
    values = read_profile(path, found.get("AWS_PROFILE") or "default")
    names = ("aws_access_key_id", "aws_secret_access_key", "aws_session_token")
    identifier, secret, token = (values.get(name, "") for name in names)
    return identifier, secret, token


def read_profile(path: str, profile: str) -> dict[str, str]:
    """Return the settings of one section of an AWS credentials file; none if unreadable."""
    found: dict[str, str] = {}
    inside = False
    try:
        with Path(path).open(encoding="utf-8", errors="replace") as source:
            for line in source:
                text = line.strip()
                if text.startswith("["):
                    inside = text.strip("[]").strip() == profile
                elif inside and "=" in text and text[0] not in "#;":
                    name, _, value = text.partition("=")
                    found[name.strip().lower()] = value.strip()
    except OSError:
        return {}
    return found


def sign(
    authority: str, region: str, service: str, headers: dict[str, str], body: bytes
) -> dict[str, str]:
    """Return the headers that sign a POST to `/`; none without keys."""
    identifier, secret, token = find_keys()
    if not identifier:
        return {}
    moment = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
    more = {"X-Amz-Date": moment} | ({"X-Amz-Security-Token": token} if token else {})
    signed = {name.lower(): value for name, value in (headers | more).items()} | {"host": authority}
    names = ";".join(sorted(signed))
    lines = "".join(f"{name}:{signed[name]}\n" for name in sorted(signed))
    request = f"POST\n/\n\n{lines}\n{names}\n{sha256(body).hexdigest()}"
    scope = f"{moment[:8]}/{region}/{service}/aws4_request"
    text = f"AWS4-HMAC-SHA256\n{moment}\n{scope}\n{sha256(request.encode()).hexdigest()}"
    key = b"AWS4" + secret.encode()
    for part in scope.split("/"):
        key = digest(key, part.encode(), "sha256")
    signature = digest(key, text.encode(), "sha256").hex()
    value = (
        f"AWS4-HMAC-SHA256 Credential={identifier}/{scope}, "
        f"SignedHeaders={names}, Signature={signature}"
    )
    return more | {"Authorization": value}
