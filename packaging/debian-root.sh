#!/bin/sh
# Installs the Debian release of this machine into a new directory, as the base of an image or a container.
# Usage, as root with mmdebstrap: packaging/debian-root.sh DIRECTORY [OPTION-OF-MMDEBSTRAP...]
set -eu
root=$1
shift
proxies=$(mktemp)
trap 'rm "$proxies"' EXIT
apt-config dump | grep '^Acquire::http' > "$proxies" || true
mmdebstrap --quiet --variant=minbase "--aptopt=$proxies" "$@" "$(. /etc/os-release && echo "$VERSION_CODENAME")" "$root"
