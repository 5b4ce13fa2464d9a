# shellcheck shell=bash
# shellcheck disable=SC2029,SC2087 # the commands for other machines are meant to expand here
# The machines and programs that the procedures assume, and the steps that several of them share.

# shellcheck source=/dev/null
. "$REPOSITORY/tests/suites/cluster/guides/machines.sh"

# The machines of the witness's application. LEGACY runs Consul.
export CALLER=10.0.0.8 BACKEND=10.0.0.7 LEGACY=10.0.0.13

# Starts a program as a unit: MACHINE UNIT COMMAND [LINE OF THE UNIT]
add_unit() {
    printf 'ExecStart=/usr/bin/%s\n%s\n' "$3" "${4:-}" |
        ssh "$1" "cat > /etc/systemd/system/$2.service && systemctl enable --now $2"
}

# Replaces the binary of machines: PROGRAM MACHINE...
install_program() {
    local machine
    for machine in "${@:2}"; do
        ssh "$machine" "mkdir -p /var/bin && ln -sf $(command -v "$1") /var/bin/consul" || return
    done
}

# Installs the package on a machine, whose data directory gets a disk that a test can fill.
install_package() {
    touch concord.deb
    ssh "$1" "apt-get install $PWD/concord.deb && mkdir /var/lib/consul &&
        mount -t tmpfs -o size=400m disk /var/lib/consul"
}

# Installs and configures Consul, with settings that all its versions know: MACHINE
# The shared settings come from the production guide's consul.hcl in the current directory.
install_consul() {
    install_program hashicorp-consul "$1"
    scp consul-agent-ca.pem "root@$1:etc/consul.d/"
    {
        grep -E '^(data_dir|retry_join|encrypt) ' consul.hcl
        ! grep -q verify_outgoing consul.hcl || printf '%s\n' verify_outgoing=true \
            verify_server_hostname=true 'ca_file="/etc/consul.d/consul-agent-ca.pem"'
        cat <<END
bind_addr            = "$1"
disable_update_check = true
leave_on_terminate   = false
primary_datacenter   = "dc1"
connect { enabled = true }
acl {
  enabled                  = true
  default_policy           = "deny"
  enable_token_persistence = true
}
END
    } | ssh "$1" 'cat > /etc/consul.d/consul.hcl'
}

# Starts a client agent of Consul: MACHINE
start_consul_client() {
    install_consul "$1"
    ! grep -q verify_outgoing consul.hcl || ssh "$1" 'echo auto_encrypt { tls = true } > /etc/consul.d/auto.hcl'
    give_tokens "$1"
    ssh "$1" systemctl enable --now consul
}

# Writes the tokens of an agent into its configuration, the way Consul 1.8 knows them: MACHINE
give_tokens() {
    local agent default
    agent=$(new_token -node-identity="$(ssh "$1" hostname):dc1") &&
        default=$(new_token -policy-name=lookups) &&
        ssh "$1" 'cat > /etc/consul.d/tokens.hcl' <<< "acl { tokens { agent = \"$agent\" default = \"$default\" } }"
}

# Configures a server of Consul: MACHINE NUMBER-OF-ITS-CERTIFICATE
install_consul_server() {
    install_consul "$1"
    scp "dc1-server-consul-$2.pem" "$1:etc/consul.d/server.pem"
    scp "dc1-server-consul-$2-key.pem" "$1:etc/consul.d/server-key.pem"
    ssh "$1" 'cat > /etc/consul.d/server.hcl' <<END
server              = true
bootstrap_expect    = 3
cert_file           = "/etc/consul.d/server.pem"
key_file            = "/etc/consul.d/server-key.pem"
verify_incoming_rpc = true
addresses { https = "0.0.0.0" }
ports { https = 8501 }
auto_encrypt { allow_tls = true }
END
}

# Defines a service with a sidecar in a file, and runs its proxy: MACHINE NAME PORT [PROXY SETTINGS]
add_to_mesh() {
    local token
    token=$(new_token -description="$2" -service-identity="$2") &&
        ssh "$1" "echo $token > /etc/$2.token; cat > /etc/consul.d/$2.hcl" <<END &&
service {
  name  = "$2"
  port  = $3
  token = "$token"
  connect { sidecar_service { proxy { ${4:-} } } }
}
END
        # An agent of Consul that has just started can miss the signal.
        ssh "$1" "until systemctl reload consul && sleep 1 &&
            curl -fso /dev/null -H 'X-Consul-Token: $token' localhost:8500/v1/agent/service/$2-sidecar-proxy
            do ((SECONDS < 30)) || exit; done" &&
        add_unit "$1" "$2-proxy" "consul connect proxy -sidecar-for=$2 -token-file=/etc/$2.token"
}

# The service web can call api on port 9191. The default policy denies db on port 9192.
start_mesh() {
    consul intention create -allow web api &&
        add_to_mesh $BACKEND api 9000 &&
        add_to_mesh $BACKEND db 9001 &&
        add_to_mesh $CALLER web 8000 'upstreams = [
            { destination_name = "api", local_bind_port = 9191 },
            { destination_name = "db", local_bind_port = 9192 }]'
}

# Runs a command on machines at the same time: MACHINES COMMAND
at_once() (
    local machine jobs=()
    for machine in $1; do
        ssh "$machine" "$2" &
        jobs+=($!)
    done
    for job in "${jobs[@]}"; do wait "$job" || exit; done
)

# Runs a command on each machine in turn, while the cluster can spare a server: MACHINES COMMAND
in_turn() {
    local machine
    for machine in $1; do
        await_spare && ssh "$machine" "$2" || return
    done
    await_spare
}

await_spare() {
    consul operator autopilot state -wait=3m > /dev/null
}

# Prints the sorted names of the voters.
voters() {
    consul operator raft list-peers | awk '$5 == "true" { print $1 }' | sort | xargs
}

# Prints the addresses of the servers, with the leader's last.
leader_last() {
    consul operator raft list-peers | awk 'NR > 1 { print $4, $3 }' | sort | sed 's/.* //; s/:.*//' | xargs
}

# The machines of the runbook's team and its load balancer.
prepare_shop() (
    set -e
    printf '#!/bin/sh\nexec sleep infinity\n' > ~/../bin/shop-job
    chmod +x ~/../bin/shop-job
    for machine in 10.0.0.11 10.0.0.12; do
        add_unit $machine shop-web 'python3 -m http.server -d /usr/share/doc 8080'
    done

    # The parts of Debian's configuration that work without its users.
    cd "$MACHINES/10.0.0.9"
    mkdir -p etc/haproxy etc/nginx/conf.d var/lib/nginx var/log/nginx
    printf '%s\n' global 'stats socket /run/haproxy.sock' defaults 'mode http' \
        'timeout connect 5s' 'timeout client 50s' 'timeout server 50s' > etc/haproxy/haproxy.cfg
    echo 'daemon off; user root; pid /run/nginx.pid.real; events {}
        http { access_log off; include /etc/nginx/conf.d/*.conf; }' > etc/nginx/nginx.conf
    add_unit 10.0.0.9 haproxy 'haproxy -W -f /etc/haproxy/haproxy.cfg' 'ExecReload=/bin/kill -USR2'
    add_unit 10.0.0.9 nginx nginx
)

# Prints the session that holds a lock, and fails if it is free.
holder() {
    consul kv get -detailed "$1/.lock" | grep -E '^Session +[0-9a-f]{8}'
}
