#!/bin/sh
# Creates consul.hcl from the example during the first installation, unless it has content.
set -e
example=/usr/share/concord/consul.hcl
cd /etc/consul.d
if [ -s consul.hcl ]; then exit 0; fi
umask 022
# An agent with another data directory would lose its node ID and its services.
if grep -Eqs '^[^#]*\bdata_dir"?[[:space:]]*[=:]' ./*.hcl ./*.json; then
    sed 's/^data_dir/# data_dir/' $example >consul.hcl
else
    cat $example >consul.hcl
fi
