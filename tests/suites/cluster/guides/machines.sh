# Simulates the machines server-1 to server-3, at 10.0.0.1 to 10.0.0.3, in the session of a page.
#
# Each has its own network, host name, /etc, /var/lib and /run. The session shares the network of the first.
# They have no name servers, so agents must find names in /etc/hosts.
# The functions below stand in for the programs of the same name. The user consul is another name for root.

export MACHINES=$HOME/.machines

ssh() {
    local dir=$MACHINES/${1#root@}
    shift
    nsenter --target "$(< "$dir/pid")" --net --mount --uts env -C "$dir" -u CONSUL_HTTP_TOKEN bash -c "$*"
}

scp() {
    local target=${*: -1}
    cp "${@:1:$#-1}" "$MACHINES/$(sed 's/^root@//; s|:|/|' <<< "$target")"
}

# Installs or removes the files of the package.
apt-get() {
    case $1 in
        install)
            test -f "${*: -1}" && mkdir -p /etc/consul.d /usr/share/doc/concord &&
                cp "$REPOSITORY/packaging/consul.hcl" /etc/consul.d/ &&
                cp "$REPOSITORY/packaging/systemd/consul.service" /etc/systemd/system/ ;;
        purge) systemctl stop consul ;;
        *) return 1 ;;
    esac
}

# Runs the ExecStart line of a unit, with the program from PATH.
systemctl() {
    local unit=${*: -1} command
    case ${*:1:$#-1} in
        start | "enable --now")
            command=$(sed -n 's|^ExecStart=/usr/bin/||p' "/etc/systemd/system/$unit.service") || return
            $command >> "/run/$unit.log" 2>&1 &
            echo $! > "/run/$unit.pid" ;;
        reload) kill -HUP "$(< "/run/$unit.pid")" ;;
        stop) kill "$(< "/run/$unit.pid")" && tail --pid "$(< "/run/$unit.pid")" -s 0.1 -f /dev/null ;;
        *) return 1 ;;
    esac
}
export -f apt-get systemctl

start_machine() {
    local address=10.0.0.$1 network=--net
    [ "$1" != 1 ] || network=
    mkdir -p "$MACHINES/$address"/{etc/systemd/system,var/lib,run,usr/share/doc}
    cd "$MACHINES/$address"
    cp /etc/ld.so.cache etc/
    printf '%s:x:0:0::/:/bin/sh\n' root consul > etc/passwd
    printf '%s:x:0:\n' root consul > etc/group
    printf '10.0.0.%s server-%s\n' 1 1 2 2 3 3 > etc/hosts
    unshare --mount --uts $network bash -ec '
        for dir in etc var/lib run usr/share/doc; do mount --bind $dir /$dir; done
        hostname $0
        sleep infinity &
        echo $! > pid' "server-$1"
    if [ "$1" != 1 ]; then
        ip link add "port$1" master eth0 up type veth peer name eth0 netns "$(< pid)"
    fi
    ssh "$address" "ip address add $address/24 dev eth0 && ip link set eth0 up && ip link set lo up"
}

(
    set -e
    ip link add eth0 type bridge
    for number in 1 2 3; do start_machine $number; done
)
