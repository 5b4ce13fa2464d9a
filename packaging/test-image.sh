#!/bin/sh
# Builds the default image without a registry, and runs common health checks in it.
# Usage, as root on Debian with buildah and mmdebstrap:
#   packaging/test-image.sh                        builds the whole Dockerfile; OPTIMIZE=true takes about an hour
#   packaging/test-image.sh target/debug/consul    builds only the last stage, around this program
set -eu
project=$(realpath "$(dirname "$0")/..")
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
export BUILDAH_ISOLATION=chroot
buildah="buildah --storage-driver=vfs --root=$work/images --runroot=$work/run"

# Makes the image $1 from the directory of the same name. Further arguments are options of `buildah config`.
import() {
    name=$1
    shift
    container=$($buildah from scratch)
    $buildah add --quiet "$container" "$work/$name" /
    $buildah config "$@" "$container"
    $buildah commit --quiet --rm "$container" "localhost/$name"
    rm -rf "${work:?}/$name"
}

# The base has the Debian release of this machine, so that a dynamically linked agent runs in it.
"$project/packaging/debian-root.sh" "$work/base"
import base
if [ $# -gt 0 ]; then
    install -D --strip "$1" "$work/programs/bin/consul"
    touch "$work/programs/bin/consul-operator"
    mkdir "$work/programs/licenses"
    import programs
    set -- --build-context minimal=docker-image://localhost/programs
else
    # A stand-in for the official image of Rust, with the compiler and the trusted certificates of this machine.
    "$project/packaging/debian-root.sh" "$work/rust" --include=ca-certificates,gcc,libc6-dev
    toolchain=$(cd "$project" && rustc --print sysroot)
    cp -r "$toolchain/bin" "$toolchain/lib" "$work/rust/usr/local"
    cp "${SSL_CERT_FILE:-/etc/ssl/certs/ca-certificates.crt}" "$work/rust/etc/ssl/certs/ca-certificates.crt"
    import rust --env CARGO_HOME=/usr/local/cargo
    set -- --build-arg RUST_IMAGE=localhost/rust --build-arg "OPTIMIZE=${OPTIMIZE:-false}"
fi
$buildah bud --build-arg BASE_IMAGE=localhost/base "$@" --tag localhost/concord "$project"

checks='
    unset http_proxy HTTP_PROXY
    $1 agent -server -bootstrap-expect=1 -bind=127.0.0.1 -enable-local-script-checks -log-level=warn \
        -hcl "check { name = \"script\" args = [\"sh\", \"-c\", \"curl -f localhost:8500/v1/status/leader\"] interval = \"1s\" }" &
    until curl -fs localhost:8500/v1/health/state/passing | jq -r ".[].Name" | grep -x script; do sleep 0.2; done
    wget -qO- localhost:8500/v1/status/leader | grep 8300
    nc -z 127.0.0.1 8500
    ip -o address | grep 127.0.0.1
    command -v ping
    # Scripts for BusyBox use more than POSIX.
    (set -o pipefail; [[ ${1:0:1} == ? ]]; source /dev/null; if false &>/dev/null; then exit 1; fi)
    pgrep -x consul
    consul members | grep alive
    test "$(stat -c %U /consul/data/node-id)" = consul
    test "$(cat /proc/$!/comm)" = tini
    kill $!
    wait'
entrypoint=$($buildah inspect --type image --format '{{range .OCIv1.Config.Entrypoint}}{{.}} {{end}}' localhost/concord)
for start in "$entrypoint" docker-entrypoint.sh; do
    echo "starting the agent with $start"
    # The namespaces keep the ports private, and end all processes together with the test.
    timeout --signal=KILL 120 unshare --net --pid --mount-proc --kill-child \
        sh -c 'ip link set lo up && $0 run "$($0 from localhost/concord)" -- sh -ec "$1" sh "$2"' "$buildah" "$checks" "$start"
done
echo "the default image works"
