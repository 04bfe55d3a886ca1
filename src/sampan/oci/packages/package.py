"""A software package found in an image."""

from urllib.parse import quote

from msgspec import Struct


class Package(Struct, frozen=True, order=True):
    """A package; `kind` is its purl type, and `source` is the file that lists it.

    `origin` and `origin_version` identify its source package, where they differ. Distributions
    report vulnerabilities by source package.
    """

    kind: str
    name: str
    version: str
    licence: str = ""
    architecture: str = ""
    source: str = ""
    origin: str = ""
    origin_version: str = ""

    def purl(self, distribution: str, release: str) -> str:
        """Return the package URL; the arguments are ID and VERSION_ID of os-release.

        Only deb, apk and rpm get a namespace (default "linux") and a `distro` qualifier. The
        architecture and an rpm's epoch are qualifiers too.
        """
        name = quote(self.name, safe="/")
        version = self.version
        qualifiers = {"arch": self.architecture}
        if self.kind in {"deb", "apk", "rpm"}:
            name = f"{distribution or 'linux'}/{name}"
            qualifiers["distro"] = "-".join(filter(None, (distribution, release)))
        if self.kind == "rpm" and ":" in version:
            qualifiers["epoch"], version = version.split(":", 1)
        query = "&".join(
            f"{key}={quote(value, safe='')}" for key, value in qualifiers.items() if value
        )
        return f"pkg:{self.kind}/{name}@{quote(version, safe='')}" + (f"?{query}" if query else "")
