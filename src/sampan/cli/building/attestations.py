"""Parse --attest, --provenance and --sbom into attestation attributes.

    --attest type=provenance,mode=max    attest:provenance = type=provenance,mode=max
    --provenance mode=max                the same; `true` gives the default mode
    --sbom true                          attest:sbom = type=sbom

The last value for a type takes precedence. `disabled=true` and `false` disable the attestation.
"""

from sampan.cli.building.fields import guard_flag, parse_pairs
from sampan.lib.text.flags import Flags

SHORTHANDS = ("provenance", "sbom")
_ON = frozenset({"1", "t", "T", "true", "TRUE", "True"})
_NAMES = frozenset({"type", "disabled"})  # other keys may be specific to a generator
_OFF = frozenset({"0", "f", "F", "false", "FALSE", "False"})


def list_attestations(flags: Flags) -> dict[str, str]:
    """Return the frontend's `attest:` attributes for the flags. Raises Exit."""
    attestations: dict[str, str] = {}
    for text in flags.items("attest"):
        guard_flag("attest", lambda text: _add(attestations, text))(text)
    for name in SHORTHANDS:
        text = flags.text(name)
        if text in _ON:
            text = f"type={name}"
        elif text in _OFF:
            text = f"type={name},disabled=true"
        elif text:
            text = f"type={name},{text}"
        if text:
            guard_flag(name, lambda text: _add(attestations, text))(text)
    return {f"attest:{kind}": text for kind, text in attestations.items() if text}


def _add(attestations: dict[str, str], text: str) -> None:
    """Parse one attestation into `attestations`; a disabled one becomes "". Raises ValueError."""
    attributes = parse_pairs(text, known=_NAMES)
    kind = attributes.pop("type", "")
    if not kind:
        raise ValueError("attestation type not specified")
    disabled = attributes.pop("disabled", "false")
    if disabled not in _ON | _OFF:
        raise ValueError(f"invalid value disabled={disabled}")
    words = [f"type={kind}", *(f"{name}={value}" for name, value in attributes.items())]
    attestations[kind] = "" if disabled in _ON else ",".join(words)
