#!/bin/sh
# Runs at the end of an installation. Prints the next step of the migration if Consul was installed before.
set -e
rm /run/concord-found-consul 2>/dev/null || exit 0

cat <<END

Concord is now /usr/bin/consul. It has kept the configuration and the data.
A running Consul keeps running.

END
program=$(systemctl show consul.service --property=ExecStart 2>/dev/null | grep -o '/[^ ]*bin/consul \|path=[^ ]*/consul ' | sed 's/^path=//; s/ $//; q')
if [ -n "$program" ] && [ "$(readlink -f "$program")" != /usr/bin/consul ]; then
    cat <<END
WARNING: Your unit runs $program, which was not replaced. On a
client agent, run this before the next step:

    ln -sf /usr/bin/consul $program
END
else
    echo "The next start of the unit, also after a crash or a reboot, runs Concord."
fi
cat <<END

Next step on a client agent: once servers of Concord follow your cluster, add
them to retry_join, and run:

    systemctl kill --signal=SIGKILL consul; systemctl restart consul

Next step on a server: do not restart it, because Concord refuses the data of a
Consul server. New servers copy that data. Start with:

    /usr/bin/consul migrate plan /etc/consul.d

/usr/share/doc/concord/migrating.md has all steps, and the way back.

END
