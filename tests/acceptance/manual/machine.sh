# An empty server with an engine: process 1 of new namespaces, which have no way out. It runs in a
# folder of its own, beside the files that machines.py has written, until its input ends.
# Its arguments name the services that stand in for the outside.
set -e
exec 3>&1 >machine.log 2>&1
outside=$(dirname "$PWD")

mkdir -p upper work lib data srv mnt/backups mnt/ann laptop/ann home/.docker/cli-plugins
ln -s "$COMPOSE" home/.docker/cli-plugins/docker-compose
ln -s "$PWD/data" lib/sampan # the names of its control groups derive from this path
mount -t overlay overlay -o lowerdir=/etc,upperdir=upper,workdir=work /etc
case $CLONE in /srv/* | /mnt/*) # it must stay in sight
    for place in ".$CLONE" "laptop${CLONE#/mnt}"; do mkdir -p "$place" && mount --rbind "$CLONE" "$place"; done
esac
mount --bind "$outside/backups" mnt/backups
mount --rbind srv /srv
mount --rbind mnt /mnt
mount --bind lib /var/lib
mount -t tmpfs tmpfs /run
mount -t tmpfs tmpfs /var/log
mount --bind "$outside/hosts" /etc/hosts
hostname server
ip link set lo up
ip link add uplink type bridge
ip address add 192.0.2.1/24 dev uplink
ip link set uplink up
rm -rf /etc/sampan /etc/docker
mkdir -p /etc/sampan/domains
cp --remove-destination "$outside/trusted.pem" /etc/ssl/certs/ca-certificates.crt

ports=()
for service; do
    case $service in
    authority)
        PEBBLE_VA_NOSLEEP=1 PEBBLE_WFE_NONCEREJECT=0 pebble -config "$outside/pebble.json" &
        ports+=(14000 15000) ;;
    mail)
        python "$CLONE/tests/acceptance/manual/receivers.py" mail "$outside/outside.pem" &
        ports+=(587) ;;
    chat)
        python "$CLONE/tests/acceptance/manual/receivers.py" chat "$outside/outside.pem" &
        ports+=(443) ;;
    s3)
        S3_IGNORE_SUBDOMAIN_BUCKETNAME=true moto_server -H 127.0.0.1 -p 443 -c "$outside/outside.pem" -k "$outside/outside.pem" &
        ports+=(443) ;;
    registry)
        sampan hub --root hub --listen 127.0.0.1:443 --without-accounts \
            --tls-cert "$outside/outside.pem" --tls-key "$outside/outside.pem" &
        ports+=(443) ;;
    ssh)
        mkdir /run/sshd
        echo 'ann:*:4711:4711::/mnt/ann:/bin/sh' >>/etc/passwd
        chown 4711 /mnt/ann
        ssh-keygen -q -t ed25519 -N '' -f /run/key
        cp /run/key /etc/ssh/manual_key
        echo "* $(cat /run/key.pub)" >/etc/ssh/manual_hosts
        printf '%s\n' 'IdentityFile /etc/ssh/manual_key' 'UserKnownHostsFile /etc/ssh/manual_hosts' >/etc/ssh/ssh_config
        "$(command -v sshd)" -D -e -f /dev/null -h /run/key -o AuthorizedKeysFile=/run/key.pub -o StrictModes=no \
            -o 'Subsystem sftp internal-sftp' -o "SetEnv PATH=$PATH" &
        ports+=(22) ;;
    esac
done 3>&-

empty() {
    set +e
    sampan swarm leave --force
    sampan ps -aq | xargs -r sampan rm -f
    kill "$(cat /run/sampan.pid)"
    for _ in $(seq 1200); do [ -e /run/sampan.pid ] && sleep 0.1; done
}
trap empty EXIT
sampan daemon --detach --default-registry 127.0.0.1:1 \
    --domains acme=https://127.0.0.1:14000/dir --domains acme-root="$outside/trusted.pem" 3>&-
sampan import --change 'CMD ["sh"]' "$outside/busybox.tar" busybox
for port in "${ports[@]}"; do
    until ss -Hltn "sport = $port" | grep -q .; do [ $SECONDS -lt 300 ] && sleep 0.1 || exit 1; done
done
[[ " $* " != *" authority "* ]] || curl -fsS https://127.0.0.1:15000/roots/0 >>"$outside/trusted.pem"
echo ready >&3
read -r _ || true
