"""Check that this host can run the programs of an image for another platform."""

from sampan.lib import dependencies
from sampan.linux.binfmt import is_emulated
from sampan.oci.platform import Platform, host_platform, is_compatible


def explain_unrunnable(platform: Platform) -> str:
    """Return why the platform's programs can't run here; "" if they can or it is unknown."""
    if not platform.architecture or is_compatible(platform, host_platform()):
        return ""
    if is_emulated(platform.architecture):
        return ""
    package = dependencies.EMULATORS.name
    return (
        f"programs for {platform} don't run on this machine: it needs {package} for them "
        "(`sampan setup --install --all`)"
    )
