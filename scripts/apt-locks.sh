# shellcheck shell=bash
# For the scripts that use apt. A new server often runs unattended upgrades for its first minutes.

retry_while_apt_is_locked() { # COMMAND...: repeats it while it fails because another process uses apt
    # DPkg::Lock::Timeout would not cover the locks of the package lists and of the download cache.
    # apt has one exit status for all errors, so its untranslated message has to tell them apart.
    local errors status lock announced=""
    while true; do
        set +e # `||` would also disable -e inside the command
        { errors=$(set -e; LANGUAGE=C "$@" 2>&1 >&3 3>&-); } 3>&1
        status=$?
        set -e
        lock=$(sed -n 's/^E: Could not get lock //p' <<<"$errors")
        [ $status != 0 ] && [ -n "$lock" ] || break
        [ "$lock" = "$announced" ] || echo "${0##*/}: waiting for apt's lock $lock" >&2
        announced=$lock
        sleep 2
    done
    [ -z "$errors" ] || echo "$errors" >&2
    return $status
}
