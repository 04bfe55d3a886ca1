#!/bin/sh
# Sampan in one file: this script, then a tar.gz. The first start unpacks the archive into a folder
# named after its checksum, which appears by one rename. `--folder` prints the folder's path.
# Later starts use only the shell's built-in commands. Root never looks into $HOME.
sampan_folder=/usr/local/lib/sampan/@SUM@
[ -x "$sampan_folder/python" ] || [ -O / ] || sampan_folder=${HOME:?}/.local/lib/sampan/@SUM@

refuse() { echo "sampan: $*" >&2; exit 1; }

check_folders() { # FOLDER: refuse it if another account could replace it
    place=$(realpath "$1")
    while [ "$place" != / ]; do
        case $(stat -c '%A %u %G' "$place") in
            d????-??-*" 0 "* | d????-??-*" $(id -u) "* | d???????-*" $(id -u) $(id -un 2>&-)") ;;
            d????????t*" 0 "*) [ "$place" != "$1" ] ;; # as /tmp: nobody can rename what is ours
            *) false ;;
        esac || refuse "not unpacking into $1: other accounts can write to $place"
        place=$(dirname "$place")
    done
}

remove_unused() { # old versions, but for the latest and those that a process runs
    # shellcheck disable=SC2010,SC3013 # the names are checksums; dash and busybox know -ef
    ls -t | grep -x '[0-9a-f]\{16\}' | tail -n +2 | while read -r old; do
        for program in /proc/[0-9]*/exe; do
            [ ! "$program" -ef "$old/python" ] || continue 2
        done
        mv "$old" .new && rm -rf .new
    done
}

unpack() (
    set -e
    PATH=/usr/bin:/bin:$PATH
    umask 022
    [ "$(uname -m)" = @MACHINE@ ] || refuse "this file is for @MACHINE@ processors, not for $(uname -m)"
    self=$(realpath "$0") versions=${sampan_folder%/*}
    mkdir -p "$versions"
    [ -O / ] || check_folders "$versions"
    cd "$versions"
    (umask 077 && : >>.lock)
    exec 9>>.lock
    flock 9
    [ ! -x "$sampan_folder/python" ] || exit 0 # another start was first
    trap 'rm -rf .new' EXIT
    rm -rf .new "$sampan_folder" # left by a kill, or partly deleted
    remove_unused
    mkdir .new
    tail -c @SIZE@ "$self" >.new/archive
    sha256sum .new/archive | grep -q ^@SUM@ || refuse "$self is damaged: copy it again"
    tar -xzf .new/archive --no-same-owner -C .new
    rm .new/archive
    .new/lib/@LOADER@ --library-path .new/lib .new/python .new/adapt.py "$sampan_folder" @LOADER@
    sync -f .new
    mv .new "$sampan_folder"
)

if [ ! -x "$sampan_folder/python" ]; then
    unpack </dev/null >&2
    [ $? = 0 ] || exit 1 # not `unpack || exit`, which would switch off its `set -e`
fi
case $sampan_folder in /usr/local/*) ;; *)
    [ -O "$sampan_folder" ] || refuse "$sampan_folder belongs to another account" ;;
esac
[ "$*" != --folder ] || { echo "$sampan_folder"; exit; }

# The machine's certificate authorities, or else ours
for sampan_roots in /etc/ssl/certs/ca-certificates.crt /etc/pki/tls/certs/ca-bundle.crt \
    /etc/ssl/ca-bundle.pem "$sampan_folder/share/ca-certificates.crt"; do
    [ ! -s "$sampan_roots" ] || break
done
export SSL_CERT_FILE="${SSL_CERT_FILE:-$sampan_roots}"
exec "$sampan_folder/python" "$sampan_folder/start.py" "$0" "$@"
