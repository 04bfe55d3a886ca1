# shellcheck shell=bash
# The checks of scripts/check-release stock. They run inside its virtual machine: bash stock-checks.sh FUNCTION
set -Eeuo pipefail
[ "$(hostname)" = stock ] || { echo "these checks replace services and firewalls: run scripts/check-release stock" >&2; exit 2; }
trap 'echo "failed: line $LINENO: $BASH_COMMAND" >&2' ERR
PATH=${PATH#/opt/sampan/.venv/bin:} # the package's program, not the checkout's
grace_s=10 # the longest grace period of any container here

fail() { echo "failed: $*" >&2; exit 1; }
equal() { [ "$1" = "$2" ] || fail "line ${BASH_LINENO[0]}: got '$1', expected '$2'"; }
has() { [[ $1 = *"$2"* ]] || fail "line ${BASH_LINENO[0]}: no '$2' in: $1"; }
lacks() { [[ $1 != *"$2"* ]] || fail "line ${BASH_LINENO[0]}: '$2' in: $1"; }
await() { # COMMAND...: repeats it until it succeeds
    local end=$((SECONDS + 30 * SAMPAN_TEST_PATIENCE))
    until "$@" >/dev/null 2>&1; do
        [ $SECONDS -lt $end ] || fail "line ${BASH_LINENO[0]}: never true: $*"
        sleep 2
    done
}
quietly() { "$@" >/dev/null; }
show() { docker inspect -f "{{$1}}" "${@:2}"; }
fetch() { curl -fsS -m 20 "$@"; }
runs() { [ "$(docker ps -q -f status=running "${@:2}" | wc -l)" = "$1" ]; } # COUNT FILTER...
clear_containers() { docker ps -aq | xargs -r sampan rm -f -v >/dev/null; }
sql() { docker exec db /srv/bin/psql -h 127.0.0.1 -U postgres -qAt -c "$1"; }

import_busybox() {
    local root
    root=$(mktemp -d)
    mkdir "$root"/{bin,etc,tmp,www}
    chmod 755 "$root" && chmod 1777 "$root/tmp"
    cp /bin/busybox "$root/bin" && "$root/bin/busybox" --install "$root/bin"
    grep -e ^root -e ^postgres /etc/passwd >"$root/etc/passwd"
    echo hello >"$root/www/index.html"
    tar -c -C "$root" . | quietly docker import - busybox
}
run_web() { # NAME PORT OPTION...
    quietly docker run -d --name "$1" -p "$2:80" --stop-signal KILL "${@:3}" busybox httpd -f -h /www
    await fetch "127.0.0.1:$2"
}
run_database() { # the machine's own PostgreSQL, started through gosu as in the official image; it stops at once only on SIGINT
    local programs data
    programs=$(echo /usr/lib/postgresql/*/bin) data=$(echo /var/lib/postgresql/*/main)
    printf '%s\n' 'host all all 127.0.0.1/32 trust' >"$data/pg_hba.conf"
    printf '%s\n' "unix_socket_directories = ''" >"$data/postgresql.conf"
    quietly docker run -d --name db --restart always --stop-signal SIGINT --stop-timeout $grace_s \
        -l com.docker.compose.project=shop -l com.docker.compose.service=db \
        -v /usr:/usr:ro -v /lib:/lib:ro -v /lib64:/lib64:ro -v "$programs:/srv/bin:ro" -v "$data:/data" \
        busybox /usr/sbin/gosu postgres "$programs/postgres" -D /data
    await sql 'create table if not exists rows (name text)'
}
install_deb() { dpkg -i "$@" >/tmp/dpkg 2>&1 || fail "$(cat /tmp/dpkg)"; }
ensure_service() {
    [ -e /usr/bin/sampan ] || install_deb dist/sampan_*.deb
    docker image inspect busybox >/dev/null 2>&1 || import_busybox
}

check_upgrade() { # from the last release's .deb: its containers run on, and are stopped by the new engine
    local pid
    [ ! -e /usr/bin/sampan ] || check_remove
    install_deb .cache/released/sampan_*.deb
    ensure_service
    run_web old 8080 --restart always -v kept:/data
    pid=$(show .State.Pid old)
    install_deb dist/sampan_*.deb
    equal "$(show .State.Pid old) $(fetch 127.0.0.1:8080)" "$pid hello"
    docker exec old sh -c 'echo upgraded >/proc/1/fd/1'
    equal "$(sampan debug old cat /www/index.html </dev/null)" hello # it may have an older AppArmor profile
    quietly docker restart old
    await fetch 127.0.0.1:8080
    equal "$(docker logs old)" upgraded
    clear_containers
}

check_install() {
    ensure_service
    sampan setup | grep -v ^ok
    equal "$(systemctl is-enabled sampan.socket sampan.service | xargs)" "enabled enabled"
    equal "$(stat -c '%G %a' /run/sampan.sock)" "sampan 660"
    has "$(docker info -f '{{.CgroupVersion}} {{.SecurityOptions}}')" "2 [name=apparmor"
}

check_takeover() { # from the distribution's own dockerd, with its systemd driver of control groups
    ensure_service
    systemctl --quiet enable --now docker.socket docker.service
    (
        export DOCKER_HOST=unix:///run/docker.sock
        import_busybox
        quietly docker network create shop
        run_web moved 8081 --restart unless-stopped --network shop -m 64m -v pages:/www
        docker exec moved sh -c 'echo from Docker >/www/index.html; echo changed >/etc/own'
    )
    sampan setup --from-docker -y
    await fetch 127.0.0.1:8081
    equal "$(fetch 127.0.0.1:8081)" "from Docker"
    equal "$(docker -H unix:///run/docker.sock exec moved cat /etc/own /sys/fs/cgroup/memory.max | xargs)" "changed $((64 << 20))"
    equal "$(docker info -f '{{.CgroupDriver}}')" systemd
    equal "$(systemctl is-enabled docker.service || true) $(systemctl is-active docker.service || true)" "disabled inactive"
    systemctl stop containerd
    clear_containers
}

check_limits() {
    ensure_service
    quietly docker run -d --name limited -m 32m --memory-swap 32m --cpus 0.5 --pids-limit 50 busybox sleep 1d
    local read='cd /sys/fs/cgroup; cat memory.max cpu.max pids.max /proc/1/attr/current | xargs'
    has "$(docker exec limited sh -c "$read")" "$((32 << 20)) 50000 100000 50 "
    quietly docker update --cpus 1 --pids-limit 60 limited
    [[ $(docker exec limited sh -c "$read") = *" 100000 100000 60 "*"(enforce)" ]]
    has "$(docker exec limited sh -c 'mknod /tmp/disk b 254 0; head -c 1 /tmp/disk' 2>&1 || true)" "not permitted"
    docker run --name greedy -m 16m --memory-swap 16m busybox dd if=/dev/zero of=/dev/null bs=100M count=1 || true
    equal "$(show .State.OOMKilled greedy)" true
    clear_containers
}

# With 1, as on Ubuntu 26.04, the kernel stacks a container's AppArmor label. Debian 12 has no such setting.
stack_labels() { sysctl -q -e "kernel.apparmor_restrict_unprivileged_unconfined=$1"; }
check_apparmor() { # an outdated profile is reported, and replaced by the next engine; gosu needs signals
    ensure_service
    stack_labels 1
    grep -v 'signal (send' src/sampan/runtime/data/sampan-default.apparmor | apparmor_parser --replace --skip-cache
    has "$(sampan setup || true)" "These checks failed: a container."
    systemctl restart sampan
    run_database
    equal "$(show .AppArmorProfile db)" docker-default
    systemctl restart sampan # reloads the profile under the running database
    quietly docker stop -t 120 db
    equal "$(show .State.ExitCode db)" 0
    has "$(docker logs db 2>&1)" "database system is shut down"
    stack_labels 0
    clear_containers
}

check_effects() { # the table of container options, with this system's runtimes
    local stacked runtimes=/usr/bin/crun
    # Debian 12's runc raises the soft limit on open files of an exec.
    dpkg --compare-versions "$(dpkg-query -W -f '${Version}' runc)" lt 1.1.15 || runtimes+=" /usr/sbin/runc"
    for stacked in 1 0; do
        stack_labels $stacked
        SAMPAN_TEST_RUNTIMES=$runtimes scripts/test tests/integration/runtime/test_effects.py -q --tb=short
    done
}

check_rootless() { # an account's own engine has limits, as its service and from a shell
    ensure_service
    local pid read='cd /sys/fs/cgroup; cat memory.max cpu.max pids.max | xargs'
    id ann >/dev/null 2>&1 || useradd -m ann
    loginctl enable-linger ann
    await test -S "/run/user/$(id -u ann)/bus"
    as_ann() { runuser -u ann -- env -C / -u DOCKER_HOST PATH="$PATH" XDG_RUNTIME_DIR="/run/user/$(id -u ann)" "$@"; }
    docker() { as_ann sampan "$@"; }
    docker setup --rootless -y
    import_busybox
    run_web own 8083 -m 32m --memory-swap 32m --cpus 0.5 --pids-limit 50
    equal "$(docker exec own sh -c "$read")" "$((32 << 20)) 50000 100000 50"
    pid=$(show .State.Pid own)
    as_ann systemctl --user restart sampan
    equal "$(show .State.Pid own) $(fetch 127.0.0.1:8083)" "$pid hello"
    quietly docker pause own && quietly docker unpause own
    has "$(docker stats --no-stream --format '{{.MemUsage}} {{.PIDs}}' own)" "/ 32MiB 1"

    as_ann systemctl --user --quiet disable --now sampan
    docker daemon --rootless --detach
    quietly docker update --cpus 1 --pids-limit 60 own
    equal "$(docker exec own sh -c "$read")" "$((32 << 20)) 100000 100000 60"
    docker run --name greedy -m 16m --memory-swap 16m busybox dd if=/dev/zero of=/dev/null bs=100M count=1 || true
    equal "$(show .State.OOMKilled greedy)" true
    quietly docker rm -f own greedy
    kill "$(cat "/run/user/$(id -u ann)/sampan.pid")"
    await eval '! pgrep -u ann -f sampan'
    loginctl disable-linger ann
}

check_restart() { # of the service alone: containers run on, and the journal doesn't complain
    local pid since
    ensure_service
    run_web steady 8082
    pid=$(show .State.Pid steady) since=@$(date +%s)
    systemctl restart sampan
    equal "$(show .State.Pid steady) $(fetch 127.0.0.1:8082)" "$pid hello"
    lacks "$(journalctl -u sampan --since "$since")" "left-over process"
    lacks "$(journalctl -u sampan --since "$since")" "remains running"
    clear_containers
}

prepare_reboot() { # 20 containers: a database, its user, one that needs a late disk, 17 that ignore SIGTERM
    ensure_service
    run_database
    sql "insert into rows values ('before the reboot')"
    quietly docker run -d --name user --restart always --stop-signal SIGUSR1 -l com.docker.compose.project=shop \
        -l com.docker.compose.service=user -l com.docker.compose.depends_on=db:service_started:false \
        busybox sh -c 'trap "sleep 2; echo got USR1; exit" USR1; sleep 1d & wait'
    mkdir -p /run/late-disk
    quietly docker run -d --name late --restart always --mount type=bind,src=/run/late-disk,dst=/data busybox sleep 1d
    seq 17 | xargs -P 2 -I N sampan run -d --name sleeperN --restart unless-stopped busybox sleep 1d >/dev/null
    runs 20
}
find_time() { # PATTERN: prints when the last boot's journal first says it after the reboot was asked for
    journalctl -b -1 -o short-unix --no-hostname | sed -n '/Stopping .*Sampan container engine/h; //!H; ${x; p}' |
        sed -n "/$1/{s/\..*//p; q}"
}
check_reboot() {
    local began stopped ended log
    await runs 19
    mkdir /run/late-disk
    await runs 20
    began=$(find_time 'Stopping .*Sampan') stopped=$(find_time 'Stopped .*Sampan container')
    ended=$(journalctl -b -1 -o short-unix -n 1 -q | sed 's/\..*//')
    echo "the engine stopped in $((stopped - began)) s, the machine in $((ended - began)) s; longest grace period: $grace_s s"
    [ $((stopped - began)) -ge $grace_s ] && [ $((ended - began)) -lt 80 ] || fail "systemd's own limit is 90 s"
    lacks "$(journalctl -b -1 -u sampan -u 'docker-*.scope')" "timed out"
    await sql 'select 1'
    equal "$(sql "select count(*) > 0 from rows where name = 'before the reboot'")" t
    log=$({ docker logs -t db; docker logs -t user; } 2>&1 | sort)
    [[ $log = *"got USR1"*"received fast shutdown request"*"database system is shut down"* ]] || fail "no clean stops in order: $log"
    lacks "$log" "smart shutdown"
    lacks "${log#*received fast shutdown request}" "not properly shut down" # an earlier step may have killed it
    clear_containers
}

write_shop() { # COMMAND: a project with a domain, a volume and a restricted socket
    mkdir -p /srv/shop
    cat >/srv/shop/compose.yaml <<END
x-sampan: {update: {timeout: 10m, drain: 2s}}
services:
  web:
    image: busybox
    command: [sh, -c, "$1; exec httpd -f -h /data"]
    restart: always
    stop_signal: KILL
    volumes: ["pages:/data"]
    labels: {org.sampan.domain: shop.localhost}
  watcher:
    image: busybox
    command: sleep 1d
    restart: always
    stop_signal: KILL
    volumes: ["/var/run/docker.sock:/var/run/docker.sock"]
    labels: {org.sampan.socket: discover}
volumes: {pages: {}}
END
}
shop() { sampan compose -f /srv/shop/compose.yaml "$@"; }
shows() { [ "$(fetch --cacert /var/lib/sampan/domains/caddy/storage/pki/authorities/local/root.crt https://shop.localhost)" = "$1" ]; }
ask_socket() { # METHOD PATH: prints the status that the watcher's socket gives
    curl -s -o /dev/null -w '%{http_code}' -X "$1" --unix-socket "/proc/$(show .State.Pid shop-watcher-1)/root/var/run/docker.sock" "http://engine$2"
}
prepare_nights() { # updates, undo, backups, jobs, alerts, a domain and a restricted socket
    ensure_service
    mkdir -p /srv/alerts/cgi-bin
    printf '#!/bin/sh\nhead -c "$CONTENT_LENGTH" >>/srv/alerts/got; echo >>/srv/alerts/got; echo; echo ok\n' |
        install /dev/stdin /srv/alerts/cgi-bin/hook
    systemd-run --quiet --unit receiver busybox httpd -f -p 127.0.0.1:8090 -h /srv/alerts
    quietly sampan alerts add http://127.0.0.1:8090/cgi-bin/hook
    systemctl --quiet enable --now caddy # as its package leaves it
    write_shop 'echo one >/data/index.html' && quietly shop up -d 2>&1
    await shows one
    equal "$(systemctl is-enabled caddy || true)" disabled
    write_shop 'echo half >/data/index.html; exit 3'
    if quietly shop up -d 2>&1; then fail "a broken update succeeded"; fi
    await shows one
    await grep -q 'shop/web' /srv/alerts/got
    write_shop 'echo two >>/data/log' && quietly shop up -d 2>&1
    quietly sampan job create --schedule '* * * * *' tick busybox true
    quietly sampan backup --to /srv/backups
    docker run --rm -v forgotten:/data busybox sh -c 'echo kept >/data/file'
    quietly docker volume rm forgotten
}
has_run_job() { [ -n "$(docker events --since "$1" --until 0s -f type=container -f event=die --format '{{.Actor.Attributes.name}}' | grep tick)" ]; }
check_nights() {
    local booted
    booted=$(date -d "$(uptime -s)" +%s)
    systemd-run --quiet --unit receiver busybox httpd -f -p 127.0.0.1:8090 -h /srv/alerts
    await shows one
    await runs 1 -f name=watcher
    equal "$(ask_socket GET /containers/json) $(ask_socket POST /containers/shop-web-1/stop)" "200 403"
    has "$(sampan why shop/web)" update
    await has_run_job "$booted"
    equal "$(grep -c '"event": *"problem"' /srv/alerts/got)" 1 # the reboot is no problem
    quietly sampan trash restore forgotten
    equal "$(docker run --rm -v forgotten:/data busybox cat /data/file)" kept
    quietly sampan backup test
    quietly shop down -v 2>&1
    quietly sampan restore --project shop
    await shows one
    quietly sampan job rm --runs remove tick
    quietly sampan backup --schedule off
    systemctl stop receiver
    clear_containers
}

prepare_power_cut() {
    ensure_service
    run_database
    run_web always 8083 --restart always
    quietly docker run -d --name once busybox sleep 1d
    sql "insert into rows values ('before the cut')"
}
check_power_cut() {
    await sql 'select 1'
    equal "$(sql "select count(*) > 0 from rows where name = 'before the cut'")" t
    has "$(docker logs db 2>&1)" "not properly shut down"
    await fetch 127.0.0.1:8083
    equal "$(show .State.Status once)" exited
    quietly docker start once
    clear_containers
}

outside() { ip netns exec outside "$@"; }
check_traffic() { # a published port is open, an unpublished one is closed, containers get out
    await outside curl -fsS -m 5 198.51.100.1:8084
    await docker exec guarded timeout 10 wget -q -O - 198.51.100.2:8000
    ! outside curl -fs -m 3 "$(show '(index .NetworkSettings.Networks "bridge").IPAddress' guarded):80" ||
        fail "a container's own address is open to the outside"
}
check_firewalls() { # with a neighbour in a network namespace; firewalls start and reload under a running engine
    ensure_service
    ip netns add outside
    ip link add lan type veth peer name lan netns outside
    ip address add 198.51.100.1/24 dev lan && ip link set lan up
    outside sh -c 'ip address add 198.51.100.2/24 dev lan && ip link set lan up && ip route add default via 198.51.100.1'
    outside busybox httpd -p 8000 -h "$(mkdir -p /tmp/www && echo outside >/tmp/www/index.html && echo /tmp/www)"
    run_web guarded 8084
    quietly ufw allow 22/tcp
    quietly ufw --force enable
    check_traffic
    mkdir -p /etc/sampan && echo '{"publish-mode": "firewall"}' >/etc/sampan/daemon.json
    systemctl restart sampan
    await fetch 127.0.0.1:8084
    ! outside curl -fs -m 3 198.51.100.1:8084 || fail "a published port ignores ufw"
    quietly ufw allow 8084/tcp
    check_traffic
    rm /etc/sampan/daemon.json
    systemctl restart sampan
    quietly ufw disable
    systemctl start firewalld
    check_traffic
    quietly firewall-cmd --reload
    check_traffic
    systemctl stop firewalld
    ip netns pids outside | xargs kill
    ip netns delete outside
    clear_containers
}

check_remove() { # nothing of the engine stays in the kernel
    ensure_service
    clear_containers
    quietly dpkg --purge sampan
    rm -rf /var/lib/sampan /run/sampan /run/sampan.sock /etc/sampan /run/docker.sock # as docs/install.md says
    lacks "$(ip -o link; nft list tables; cat /proc/mounts; find /sys/fs/cgroup -maxdepth 2 -type d)" sampan
    lacks "$(ps -e -o args | grep -v -e stock-checks -e grep)" sampan
}

"$1"
