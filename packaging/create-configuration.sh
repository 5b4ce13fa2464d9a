#!/bin/sh
# Runs during the first installation. Creates consul.hcl from the example, unless it has content.
set -e
# The agent cannot create the usual directory for log_file and the audit log.
if [ ! -e /var/log/consul ]; then install -d -m 750 -o consul -g consul /var/log/consul; fi
example=/usr/share/concord/consul.hcl
cd /etc/consul.d
if [ -s consul.hcl ]; then exit 0; fi
umask 022
# An agent with another data directory would lose its node ID and its services.
if grep -Eqs '^[^#]*\bdata_dir"?[[:space:]]*[=:]' ./*.hcl || grep -qs '"data_dir"' ./*.json; then
    sed 's/^data_dir/# data_dir/' $example >consul.hcl
else
    cat $example >consul.hcl
fi
