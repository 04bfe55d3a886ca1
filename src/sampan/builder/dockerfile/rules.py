"""The lint rules, with BuildKit's names and messages, and the `check` directive.

    # check=skip=RuleA,RuleB;error=true;experimental=RuleC       skip=all, experimental=all

Experimental rules are enabled by name, and `skip` doesn't affect them. The same comment right
above an instruction adds to the file's selection. A rule's value is its description, the message of
a violation (a format string), and whether it is experimental. Pure.
"""

import re
from enum import Enum

from msgspec import Struct

from sampan.errors import InvalidArgument


class LintRule(Enum):
    """Experimental rules are silent unless the file's `check` directive enables them."""

    StageNameCasing = (
        "Stage names should be lowercase",
        "Stage name '{}' should be lowercase",
    )
    FromAsCasing = (
        "The 'as' keyword should match the case of the 'from' keyword",
        "'{}' and '{}' keywords' casing do not match",
    )
    NoEmptyContinuation = (
        "Empty continuation lines will become errors in a future release",
        "Empty continuation line",
    )
    ConsistentInstructionCasing = (
        "All commands within the Dockerfile should use the same casing (either upper or lower)",
        "Command '{}' should match the case of the command majority ({})",
    )
    DuplicateStageName = (
        "Stage names should be unique",
        'Duplicate stage name "{}", stage names should be unique',
    )
    ReservedStageName = (
        "Reserved words should not be used as stage names",
        'Stage name should not use the same name as reserved stage "{}"',
    )
    JSONArgsRecommended = (
        (
            "JSON arguments recommended for ENTRYPOINT/CMD to prevent unintended behavior related "
            "to OS signals"
        ),
        "JSON arguments recommended for {} to prevent unintended behavior related to OS signals",
    )
    MaintainerDeprecated = (
        "The MAINTAINER instruction is deprecated, use a label instead to define an image author",
        "Maintainer instruction is deprecated in favor of using label",
    )
    UndefinedArgInFrom = (
        "FROM command must use declared ARGs",
        "FROM argument '{}' is not declared{}",
    )
    WorkdirRelativePath = (
        (
            "Relative workdir without an absolute workdir declared within the build can have "
            "unexpected results if the base image changes"
        ),
        'Relative workdir "{}" can have unexpected results if the base image changes',
    )
    UndefinedVar = (
        "Variables should be defined before their use",
        "Usage of undefined variable '${}'{}",
    )
    MultipleInstructionsDisallowed = (
        "Multiple instructions of the same type should not be used in the same stage",
        (
            "Multiple {} instructions should not be used in the same stage because only the last "
            "one will be used"
        ),
    )
    LegacyKeyValueFormat = (
        "Legacy key/value format with whitespace separator should not be used",
        '"{0} key=value" should be used instead of legacy "{0} key value" format',
    )
    RedundantTargetPlatform = (
        (
            "Setting platform to predefined $TARGETPLATFORM in FROM is redundant as this is the "
            "default behavior"
        ),
        "Setting platform to predefined {} in FROM is redundant as this is the default behavior",
    )
    SecretsUsedInArgOrEnv = (
        "Sensitive data should not be used in the ARG or ENV commands",
        'Do not use ARG or ENV instructions for sensitive data ({} "{}")',
    )
    InvalidDefaultArgInFrom = (
        "Default value for global ARG results in an empty or invalid base image name",
        "Default value for ARG {} results in empty or invalid base image name",
    )
    FromPlatformFlagConstDisallowed = (
        "FROM --platform flag should not use a constant value",
        'FROM --platform flag should not use constant value "{}"',
    )
    CopyIgnoredFile = (
        "Attempting to Copy file that is excluded by .dockerignore",
        'Attempting to {} file "{}" that is excluded by .dockerignore',
    )
    InvalidDefinitionDescription = (
        (
            "Comment for build stage or argument should follow the format: `# <arg/stage name> "
            "<description>`. If this is not intended to be a description comment, add an empty "
            "line or comment between the instruction and the comment."
        ),
        "Comment for {} should follow the format: `# {} <description>`",
        True,
    )
    ExposeProtoCasing = (
        "Protocol in EXPOSE instruction should be lowercase",
        "Defined protocol '{}' in EXPOSE instruction should be lowercase",
    )
    ExposeInvalidFormat = (
        (
            "IP address and host-port mapping should not be used in EXPOSE instruction. This will "
            "become an error in a future release"
        ),
        "EXPOSE instruction should not define an IP address or host-port mapping, found '{}'",
    )
    InvalidBaseImagePlatform = (
        "Base image platform does not match expected target platform",
        'Base image {} was pulled with platform "{}", expected "{}" for current build',
    )

    def __init__(self, description: str, text: str, experimental: bool = False) -> None:
        self.description = description
        self.template = text
        self.experimental = experimental


CHECK_ARGUMENT = "BUILDKIT_DOCKERFILE_CHECK"
_ALL = "all"
_CHECK_COMMENT = re.compile(r"(?i)check\s*=\s*(\S+)")
_TRUE_VALUES = frozenset({"1", "t", "true"})
_FALSE_VALUES = frozenset({"0", "f", "false"})


class BadCheck(InvalidArgument):
    def __init__(self, text: str) -> None:
        super().__init__(f"invalid check option {text!r}")


class RuleSelection(Struct, frozen=True):
    skipped: frozenset[str] = frozenset()
    experimental: frozenset[str] = frozenset()
    is_error: bool = False

    def is_enabled(self, rule: LintRule) -> bool:
        """Return whether to report the rule.

        An experimental rule must be enabled; any other is reported unless skipped.
        """
        if rule.experimental:
            return bool(self.experimental & {_ALL, rule.name})
        return not self.skipped & {_ALL, rule.name}

    def merge_comment(self, comment: str) -> "RuleSelection":
        """Return this selection extended by the first `check=` line in `comment`.

        An invalid line is ignored, and `is_error` never changes.
        """
        for line in comment.splitlines():
            if match := _CHECK_COMMENT.match(line):
                try:
                    inline = parse_checks(match[1])
                except BadCheck:
                    break
                return RuleSelection(
                    self.skipped | inline.skipped,
                    self.experimental | inline.experimental,
                    self.is_error,
                )
        return self


def parse_checks(text: str) -> RuleSelection:
    """Parse the `skip`, `experimental` and `error` options of a `check` directive.

    The last value of a repeated option wins. Rule names are not validated. Raises BadCheck.
    """
    names: dict[str, frozenset[str]] = {"skip": frozenset(), "experimental": frozenset()}
    is_error = False
    for option in filter(None, (part.strip() for part in text.split(";"))):
        name, equals, value = option.partition("=")
        name = name.strip().lower()
        if equals and name in names:
            names[name] = frozenset(word.strip() for word in value.split(",") if word.strip())
        elif equals and name == "error" and value.strip().lower() in _TRUE_VALUES | _FALSE_VALUES:
            is_error = value.strip().lower() in _TRUE_VALUES
        else:
            raise BadCheck(option)
    return RuleSelection(names["skip"], names["experimental"], is_error)
