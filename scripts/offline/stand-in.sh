# shellcheck shell=bash disable=SC1090
# What the entry points of stand-ins share; bash reads it from /stand-in.sh.

stand_in_for() { # image: the first line of every log
    echo "stand-in for $1: this is $(cat /etc/stand-in)" >&2
}

become() { # user, command...: without root's rights from here on
    local user=$1
    shift
    exec setpriv --reuid "$user" --regid "$user" --init-groups "$@"
}

read_files() { # names of variables: of each, NAME_FILE may name a file that has the value
    local name file
    for name; do
        file=${name}_FILE
        [ -n "${!file:-}" ] || continue
        if [ -n "${!name:-}" ]; then
            echo "error: both $name and $file are set (but are exclusive)" >&2
            exit 1
        fi
        export "$name=$(< "${!file}")"
        unset "$file"
    done
}

run_first_files() { # command that reads SQL: what's mounted for a new database
    local file
    for file in /docker-entrypoint-initdb.d/*; do
        case $file in
        *.sh) echo "running $file"; if [ -x "$file" ]; then "$file"; else . "$file"; fi ;;
        *.sql) echo "running $file"; "$@" < "$file" ;;
        *.sql.gz) echo "running $file"; gunzip -c "$file" | "$@" ;;
        esac
    done
}
