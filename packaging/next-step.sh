#!/bin/sh
# Runs at the end of an installation. Prints the next step of the migration if Consul was installed before.
set -e
rm /run/concord-found-consul 2>/dev/null || exit 0

cat <<END

Concord is now /usr/bin/consul. It has kept the configuration and the data.
A running Consul keeps running.

END
program=$(systemctl show consul.service --property=ExecStart 2>/dev/null | sed -n 's/.*{ path=\([^ ]*\).*/\1/p')
if [ "$(readlink -f "$program")" = /usr/bin/consul ]; then
    echo "The next start of consul.service, also after a crash or a reboot, runs Concord."
elif [ "${program%/consul}" != "$program" ]; then
    cat <<END
WARNING: Your unit runs $program, which was not replaced.
On a client agent, run this before the next step:

    ln -sb --suffix=.before-concord /usr/bin/consul $program
END
else
    echo "WARNING: Check with 'systemctl cat consul' that your unit runs /usr/bin/consul."
fi
cat <<END

Next step on a client agent: once servers of Concord follow your cluster, add
them to retry_join, and run:

    systemctl kill --signal=SIGKILL consul; systemctl restart consul

Next step on a server: do not restart it, because Concord refuses the data of a
Consul server. New servers copy that data. Start with this command, and give it
all configuration paths of your unit:

    /usr/bin/consul migrate plan /etc/consul.d

/usr/share/doc/concord/migrating.md has all steps, and the way back.

END
