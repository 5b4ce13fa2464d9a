#!/bin/bash
# Runs a cluster of two architectures with TLS, ACLs and gossip encryption, and moves snapshots and data
# directories between them. Usage, as root with curl, dig and jq:
#   packaging/test-architectures.sh amd64/consul 'qemu-aarch64-static arm64/consul'
set -eEuo pipefail
# The namespaces keep the ports private, and end all agents together with the test.
if [ $$ != 1 ]; then exec unshare --net --pid --mount-proc --kill-child "$0" "$@"; fi
native=$1 foreign=$2 work=$(mktemp -d) agents=()
trap 'kill -KILL "${agents[@]}"; wait 2> /dev/null; rm -rf "$work"' EXIT
trap 'echo "FAILED in line $LINENO: $BASH_COMMAND"; tail -n 15 "$work"/*.log' ERR
unset http_proxy HTTP_PROXY
export CONSUL_HTTP_TOKEN=11111111-1111-1111-1111-111111111111
ip link set lo up

program=$(realpath "$native")
(cd "$work" && "$program" tls ca create && "$program" tls cert create -server) > /dev/null
cat > "$work/server.hcl" <<END
server = true bootstrap_expect = 3
retry_join = ["127.0.0.1", "127.0.0.2"] retry_interval = "1s"
encrypt = "$($foreign keygen)"
performance { raft_multiplier = 5 }
connect { enabled = true }
acl { enabled = true default_policy = "deny" tokens { initial_management = "$CONSUL_HTTP_TOKEN" dns = "$CONSUL_HTTP_TOKEN" } }
ca_file = "$work/consul-agent-ca.pem" cert_file = "$work/dc1-server-consul-0.pem" key_file = "$work/dc1-server-consul-0-key.pem"
verify_incoming = true verify_outgoing = true verify_server_hostname = true
END

# Starts a server with each of these programs.
start() {
    agents=()
    for n in 1 2 3; do
        ${!n} agent -config-file="$work/server.hcl" -node=s$n -{bind,client}=127.0.0.$n -data-dir="$work/$n" &>> "$work/$n.log" &
        agents+=($!)
    done
}

eventually() {
    for _ in $(seq 300); do if eval "$1" &> "$work/attempt.log"; then return; fi; sleep 0.5; done
    false
}

# Sends a GET request for the path $2 to the server $1.
get() {
    curl -fsS -H "X-Consul-Token: $CONSUL_HTTP_TOKEN" "127.0.0.$1:8500/v1/$2"
}

# Makes the server $1 the leader.
lead() {
    eventually "$native operator raft transfer-leader -id=\$(cat $work/$1/node-id); get 1 status/leader | grep 127.0.0.$1"
}

# Checks that each server has the value $1, answers DNS queries, and gets a certificate of the mesh.
verify() {
    for n in 1 2 3; do
        eventually "get $n 'kv/key?raw&stale' | grep -x $1"
        eventually "[ \$(dig +short @127.0.0.$n -p 8600 consul.service.consul | wc -l) = 3 ]"
        eventually "get $n agent/connect/ca/leaf/$1 | jq -e .CertPEM"
    done
}

start "$native" "$foreign" "$foreign"
for from in 1 2; do
    to=$((3 - from))
    echo "a snapshot of server $from is restored by server $to"
    lead $from
    eventually "$foreign kv put key from-$from"
    eventually "$foreign snapshot save $work/backup.snap"
    eventually "$native kv delete key"
    lead $to
    eventually "$native snapshot restore $work/backup.snap"
    verify from-$from
done
echo "each server continues with the other architecture"
eventually "$native kv put key in-the-log"
{ kill -KILL "${agents[@]}"; wait; } 2> /dev/null
start "$foreign" "$native" "$native"
verify in-the-log
echo "the architectures work together"
