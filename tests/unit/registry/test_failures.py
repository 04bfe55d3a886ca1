"""What a refusal is called: Docker's clients go by these words."""

from unittest.mock import Mock

import pytest
from multidict import CIMultiDict

from sampan.registry.failures import read_error
from support.tarballs import once

BODY = b'{"errors": [{"code": "UNAUTHORIZED", "message": "authentication required"}]}'


@pytest.mark.parametrize(
    ("challenge", "text"),
    [
        ('Bearer realm="r",error="insufficient_scope"', "denied: requested access to the resource"),
        ('bearer error="insufficient_scope",realm="r"', "denied: requested access to the resource"),
        ('Bearer error="insufficient_scope",error_description="not so"', "denied: not so"),
        ('Bearer realm="r",error="invalid_token"', "unauthorized: authentication required"),
        ('Bearer realm="r"', "unauthorized: authentication required"),
        ('Basic realm="insufficient_scope"', "unauthorized: authentication required"),
        ("", "unauthorized: authentication required"),
    ],
)
async def test_a_good_token_without_the_right_scope_is_denied(challenge, text):
    headers = CIMultiDict({"WWW-Authenticate": challenge} if challenge else {})
    content = Mock(iter_any=lambda: once(BODY))
    error = await read_error(
        Mock(status=401, reason="Unauthorized", headers=headers, content=content)
    )
    assert (error.status, error.message[: len(text)]) == (401, text)
