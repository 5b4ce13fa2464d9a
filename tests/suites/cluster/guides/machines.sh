# Simulates the machines server-1 to server-3, at 10.0.0.1 to 10.0.0.3, in the session of a page.
# `start_machine NUMBER NAME` adds another.
#
# Each has its own network, host name, /etc, /var and /run. The session shares the network of the first.
# Programs in its /var/bin take precedence.
# They have no name servers, so agents must find names in /etc/hosts.
# The functions below stand in for the programs of the same name. The user consul is another name for root.

export MACHINES=$HOME/.machines

ssh() {
    local dir=$MACHINES/${1#root@}
    shift
    (unset "${!CONSUL_@}"; nsenter --target "$(< "$dir/pid")" --net --mount --uts env -C "$dir" PATH="/var/bin:$PATH" TMPDIR=/var/tmp bash -c "$*")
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
        update | upgrade) ;;
        purge) systemctl stop consul ;;
        *) return 1 ;;
    esac
}

systemctl() {
    local unit=${*: -1} signal
    case ${*:1:$#-1} in
        start) [ -e "/run/$unit.pid" ] || start_unit "$unit" ;;
        stop) [ ! -e "/run/$unit.pid" ] || stop_unit "$unit" ;;
        restart) systemctl stop "$unit" && systemctl start "$unit" ;;
        "kill --signal=SIGKILL") kill_unit "$unit" ;;
        enable) grep -qsx "$unit" /etc/systemd/enabled || echo "$unit" >> /etc/systemd/enabled ;;
        "enable --now") systemctl enable "$unit" && systemctl start "$unit" ;;
        "disable --now") sed -i "/^$unit\$/d" /etc/systemd/enabled && systemctl stop "$unit" ;;
        is-active) test -e "/run/$unit.active" ;;
        reload)
            signal=$(sed -n 's|^ExecReload=/bin/kill \(-[A-Z0-9]*\).*|\1|p' "/etc/systemd/system/$unit.service")
            kill "${signal:--HUP}" "$(< "/run/$unit.main")" ;;
        *) return 1 ;;
    esac
}

# Runs the ExecStart line of a unit, with the program from PATH. Supports Type=notify and restarts.
start_unit() (
    local file=/etc/systemd/system/$1.service command child
    command=$(sed -n 's|^ExecStart=/usr/bin/||p' "$file") || return
    if grep -qx Type=notify "$file"; then
        export NOTIFY_SOCKET=/run/$1.notify
        rm -f "$NOTIFY_SOCKET"
        exec 3< <(python3 -uc 'import os, socket
s = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
s.bind(os.environ["NOTIFY_SOCKET"])
print("listening")
while b"READY=1" not in s.recv(4096): pass
print("ready")')
        read -ru 3
    fi
    (
        trap 'kill $child; wait $child; exit' TERM
        while :; do
            # shellcheck disable=SC2046,SC2086 # each word is a variable or an argument
            env $(cat "/etc/consul.d/$1.env" 2> /dev/null) $command &
            child=$!
            echo $child > "/run/$1.main"
            wait $child
            grep -qx -e Restart=always -e "RestartForceExitStatus=$?" "$file" && sleep 2 || break
        done
        rm "/run/$1.pid" "/run/$1.active"
    ) >> "/var/log/$1.log" 2>&1 < /dev/null &
    echo $! > "/run/$1.pid"
    [ ! -v NOTIFY_SOCKET ] || read -ru 3 -t 90 || return
    touch "/run/$1.active"
)

stop_unit() {
    local pid
    pid=$(< "/run/$1.pid")
    kill "$pid" && tail --pid "$pid" -s 0.1 -f /dev/null
    rm -f "/run/$1.pid" "/run/$1.active"
}

kill_unit() {
    kill -KILL "$(< "/run/$1.pid")" "$(< "/run/$1.main")"
    tail --pid "$(< "/run/$1.main")" -s 0.1 -f /dev/null
    rm -f "/run/$1.pid" "/run/$1.active"
}

cut_power() {
    local unit
    for unit in $(< /etc/systemd/enabled); do [ ! -e "/run/$unit.pid" ] || kill_unit "$unit"; done
}

# The machine stays down for so long that gossip declares it failed.
reboot() {
    (
        for unit in $(tac /etc/systemd/enabled); do systemctl stop "$unit"; done
        sleep 12
        rm -rf /run/*
        for unit in $(< /etc/systemd/enabled); do systemctl start "$unit"; done
    ) >> /var/log/reboot.log 2>&1 < /dev/null &
}
export -f apt-get systemctl start_unit stop_unit kill_unit cut_power reboot

start_machine() (
    local address=10.0.0.$1 network=--net
    [ "$1" != 1 ] || network=
    mkdir -p "$MACHINES/$address"/{etc/systemd/system,var/lib,var/log,var/tmp,run,usr/share/doc}
    cd "$MACHINES/$address"
    cp /etc/ld.so.cache etc/
    printf '%s:x:0:0::/:/bin/sh\n' root consul > etc/passwd
    printf '%s:x:0:\n' root consul > etc/group
    printf '10.0.0.%s server-%s\n' 1 1 2 2 3 3 > etc/hosts
    echo 127.0.0.1 localhost >> etc/hosts
    unshare --mount --uts $network bash -ec '
        for dir in etc var run usr/share/doc; do mount --bind $dir /$dir; done
        hostname $0
        sleep infinity &
        echo $! > pid' "${2:-server-$1}"
    if [ "$1" != 1 ]; then
        ip link add "port$1" master eth0 up type veth peer name eth0 netns "$(< pid)"
    fi
    ssh "$address" "ip address add $address/24 dev eth0 && ip link set eth0 up && ip link set lo up"
)

(
    set -e
    ip link add eth0 type bridge
    for number in 1 2 3; do start_machine $number; done
)
