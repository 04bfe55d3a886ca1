"""Parse --attest, --provenance and --sbom into attestation attributes.

    --attest type=provenance,mode=max    attest:provenance = type=provenance,mode=max
    --provenance mode=max                the same; `true` gives the default mode
    --sbom true                          attest:sbom = type=sbom

The last value for a type takes precedence. `disabled=true` and `false` disable the attestation.
"""

from sampan.cli.building.fields import parse_pairs, wrap_flag_parser
from sampan.lib.text.flags import Flags

SHORTHANDS = ("provenance", "sbom")
_TRUE_VALUES = frozenset({"1", "t", "T", "true", "TRUE", "True"})
_COMMON_KEYS = frozenset({"type", "disabled"})  # other keys may be specific to a generator
_FALSE_VALUES = frozenset({"0", "f", "F", "false", "FALSE", "False"})


def list_attestations(flags: Flags) -> dict[str, str]:
    """Return the frontend's `attest:` attributes for the flags, without disabled ones.

    `--provenance` and `--sbom` override `--attest`. Raises Exit for an invalid value.
    """
    attestations: dict[str, str] = {}
    for text in flags.get_list("attest"):
        wrap_flag_parser("attest", lambda text: _add_attestation(attestations, text))(text)
    for name in SHORTHANDS:
        text = flags.get_text(name)
        if text in _TRUE_VALUES:
            text = f"type={name}"
        elif text in _FALSE_VALUES:
            text = f"type={name},disabled=true"
        elif text:
            text = f"type={name},{text}"
        if text:
            wrap_flag_parser(name, lambda text: _add_attestation(attestations, text))(text)
    return {f"attest:{kind}": text for kind, text in attestations.items() if text}


def _add_attestation(attestations: dict[str, str], text: str) -> None:
    """Parse one attestation into `attestations`, by type; a disabled one becomes "".

    Raises ValueError for a missing type or an invalid field.
    """
    attributes = parse_pairs(text, known=_COMMON_KEYS)
    kind = attributes.pop("type", "")
    if not kind:
        raise ValueError("attestation type not specified")
    disabled = attributes.pop("disabled", "false")
    if disabled not in _TRUE_VALUES | _FALSE_VALUES:
        raise ValueError(f"invalid value disabled={disabled}")
    pairs = [f"type={kind}", *(f"{name}={value}" for name, value in attributes.items())]
    attestations[kind] = "" if disabled in _TRUE_VALUES else ",".join(pairs)
