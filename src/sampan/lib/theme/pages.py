"""Templates, static files and headers for a package's pages, together with the shared ones.

Such a package has the directories `templates` and `static`, and its pages extend `frame.html`.
Everything in a template is escaped, and an undefined name is an error.
"""

import hashlib
import mimetypes
from importlib import resources
from importlib.resources.abc import Traversable

from aiohttp import web
from jinja2 import ChoiceLoader, Environment, PackageLoader, StrictUndefined

_SHARED_PACKAGE = "sampan.lib.theme"
_CACHE_MAX_AGE_S = 7 * 24 * 3600

# These forbid framing, inline scripts and cross-origin content.
SECURITY_HEADERS = {
    "Content-Security-Policy": (
        "default-src 'none'; style-src 'self'; script-src 'self'; img-src 'self' data:; "
        "form-action 'self'; base-uri 'none'; frame-ancestors 'none'"
    ),
    "X-Content-Type-Options": "nosniff",
    "X-Frame-Options": "DENY",
    "Referrer-Policy": "same-origin",
    "Cross-Origin-Opener-Policy": "same-origin",
}


def make_environment(package: str) -> Environment:
    """Return the package's Jinja environment. Its `style_version` is a cache-busting hash."""
    environment = Environment(
        loader=ChoiceLoader([PackageLoader(package), PackageLoader(_SHARED_PACKAGE)]),
        autoescape=True,
        undefined=StrictUndefined,
        trim_blocks=True,
        lstrip_blocks=True,
    )
    content = b"".join(file.read_bytes() for file in _list_static(package))
    environment.globals["style_version"] = hashlib.sha256(content).hexdigest()[:10]
    return environment


async def send_static(package: str, request: web.Request) -> web.Response:
    """Serve `/static/{name}` from the package's or the shared files.

    Raises HTTPNotFound. The response is cacheable for a week, and has the `nosniff` header.
    """
    for file in _list_static(package):
        if file.name == request.match_info["name"]:
            headers = {"Cache-Control": f"public, max-age={_CACHE_MAX_AGE_S}"}
            headers["X-Content-Type-Options"] = "nosniff"
            content_type = mimetypes.guess_type(file.name)[0]
            return web.Response(body=file.read_bytes(), content_type=content_type, headers=headers)
    raise web.HTTPNotFound


def _list_static(package: str) -> list[Traversable]:
    """Return the package's and the shared static files, sorted by path."""
    directories = (resources.files(name) / "static" for name in (package, _SHARED_PACKAGE))
    return sorted((file for directory in directories for file in directory.iterdir()), key=str)
