"""AWS Signature Version 4, and credential lookup.

Credentials may expire, so they are looked up for each request: first in the daemon's environment
(AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, AWS_SESSION_TOKEN), then in the shared credentials file
under AWS_PROFILE. If botocore is installed, it then looks for an instance or task role. Without
credentials, the request is sent unsigned, so that the service reports the error.
https://docs.aws.amazon.com/IAM/latest/UserGuide/create-signed-request.html
"""

import configparser
import os
import time
from contextlib import suppress
from hashlib import sha256
from hmac import digest
from pathlib import Path
from typing import Any

AwsCredentials = tuple[str, str, str]  # key ID, secret, session token; each may be empty


def read_static_credentials() -> AwsCredentials:
    """Return the credentials from the environment or the shared file, if any. Blocks."""
    environment = os.environ
    if environment.get("AWS_ACCESS_KEY_ID") and environment.get("AWS_SECRET_ACCESS_KEY"):
        token = environment.get("AWS_SESSION_TOKEN", "")
        return environment["AWS_ACCESS_KEY_ID"], environment["AWS_SECRET_ACCESS_KEY"], token
    path = environment.get("AWS_SHARED_CREDENTIALS_FILE") or (
        environment.get("HOME", "/root") + "/.aws/credentials"
    )
    profiles = configparser.RawConfigParser(strict=False, allow_no_value=True)
    with suppress(OSError, configparser.Error):
        text = Path(path).read_text(encoding="utf-8-sig", errors="replace")
        profiles.read_file(map(str.strip, text.splitlines()))  # disable continuation lines
    profile = environment.get("AWS_PROFILE") or "default"
    names = ("aws_access_key_id", "aws_secret_access_key", "aws_session_token")
    key_id, secret, token = (profiles.get(profile, name, fallback="") or "" for name in names)
    return key_id, secret, token


class AwsCredentialsProvider:
    """Provides the AWS credentials of one log stream."""

    _role_credentials: Any = None  # from botocore (untyped); refreshed automatically

    def find(self) -> AwsCredentials:
        """Return the static credentials, or else a role's; the key ID is "" if there are none.

        Blocks. Raises ConnectionError if botocore fails.
        """
        if (credentials := read_static_credentials())[0]:
            return credentials
        try:
            from botocore.exceptions import BotoCoreError, ClientError
            from botocore.session import Session
        except ImportError:
            return credentials
        try:
            self._role_credentials = self._role_credentials or Session().get_credentials()
            role = self._role_credentials and self._role_credentials.get_frozen_credentials()
        except (BotoCoreError, ClientError) as error:
            raise ConnectionError(f"no AWS credentials: {error}") from error
        return (role.access_key, role.secret_key, role.token or "") if role else credentials


def sign_request(
    credentials: AwsCredentials, authority: str, region: str, headers: dict[str, str], body: bytes
) -> dict[str, str]:
    """Return the headers that sign a POST to `/` of CloudWatch Logs; none without keys."""
    key_id, secret, token = credentials
    if not key_id:
        return {}
    timestamp = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
    auth_headers = {"X-Amz-Date": timestamp} | ({"X-Amz-Security-Token": token} if token else {})
    signed = {name.lower(): value for name, value in (headers | auth_headers).items()} | {
        "host": authority
    }
    signed_names = ";".join(sorted(signed))
    canonical_headers = "".join(f"{name}:{signed[name]}\n" for name in sorted(signed))
    canonical_request = (
        f"POST\n/\n\n{canonical_headers}\n{signed_names}\n{sha256(body).hexdigest()}"
    )
    scope = f"{timestamp[:8]}/{region}/logs/aws4_request"
    string_to_sign = (
        f"AWS4-HMAC-SHA256\n{timestamp}\n{scope}\n{sha256(canonical_request.encode()).hexdigest()}"
    )
    key = b"AWS4" + secret.encode()
    for part in scope.split("/"):
        key = digest(key, part.encode(), "sha256")
    signature = digest(key, string_to_sign.encode(), "sha256").hex()
    value = (
        f"AWS4-HMAC-SHA256 Credential={key_id}/{scope}, "
        f"SignedHeaders={signed_names}, Signature={signature}"
    )
    return auth_headers | {"Authorization": value}
