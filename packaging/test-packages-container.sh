#!/bin/bash
# The part of test-packages.sh that runs in its container.
set -eEu
[ "$(systemd-detect-virt --container)" = systemd-nspawn ]
trap 'echo "FAILED in line $LINENO: $BASH_COMMAND"; cat /test/output; journalctl -n 15 -u consul' ERR
cd /test
unit=/usr/lib/systemd/system/consul.service
files=(/etc/consul.d/consul.hcl /etc/consul.d/consul.env)

# Builds packages with the paths of HashiCorp's, and with scripts that have the same effects.
build_stand_ins() {
    install -D consul old/usr/bin/consul
    for file in "${files[@]}" $unit /usr/share/doc/consul/LICENSE.txt; do install -D -m 644 /dev/null "old$file"; done
    echo 'data_dir = "/opt/consul"' > old/etc/consul.d/consul.hcl
    printf '%s\n' '[Service]' User=consul 'ExecStart=/usr/bin/consul agent -config-dir=/etc/consul.d' \
        '[Install]' WantedBy=multi-user.target > old$unit
    local preinst='getent passwd consul || useradd --system --uid 777 --user-group consul'
    local postinst='install -d /opt/consul; chown -R consul: /opt/consul /etc/consul.d; systemctl daemon-reload'
    local prerm='case $1 in remove | 0) systemctl --no-reload disable consul; systemctl stop consul; esac; true'
    local postrm='systemctl daemon-reload; case $1 in purge | 0) userdel consul ;; upgrade) systemctl restart consul; esac; true'
    printf '%s\n' 'Name: consul' 'Version: 1.20.0' 'Release: 1' 'Summary: stand-in' 'License: none' 'AutoReqProv: no' \
        %description %install 'cp -a /test/old/. %{buildroot}' \
        %pre "$preinst" %post "$postinst" %preun "$prerm" %postun "$postrm" \
        %files /usr/bin/consul /usr/share/doc/consul '%config(noreplace) /etc/consul.d/*' "%config(noreplace) $unit" > consul.spec
    rpmbuild -bb --quiet -D '_rpmdir /test' -D '_rpmfilename consul.rpm' -D '_binary_payload w0.gzdio' \
        -D '__os_install_post %{nil}' -D '_build_id_links none' consul.spec
    mkdir old/DEBIAN
    for name in preinst postinst prerm postrm; do printf '#!/bin/sh\n%s\n' "${!name}" | install /dev/stdin old/DEBIAN/$name; done
    printf '%s\n' "${files[@]}" $unit > old/DEBIAN/conffiles
    for version in 1.20.0:consul 1.21.0:newer; do
        printf '%s\n' 'Package: consul' "Version: ${version%:*}" "Architecture: $(dpkg --print-architecture)" \
            'Maintainer: none' 'Description: stand-in' > old/DEBIAN/control
        dpkg-deb -Znone --build old "${version#*:}.deb" > output
    done
    # Debian's own package has another path for the unit, and a file with flags.
    rm "old$unit" old/etc/consul.d/*
    printf '%s\n' '[Service]' User=consul EnvironmentFile=-/etc/default/%p 'ExecStart=/usr/bin/consul agent $DAEMON_ARGS' \
        '[Install]' WantedBy=multi-user.target | install -D -m 644 /dev/stdin "old${unit#/usr}"
    echo 'DAEMON_ARGS="-data-dir=/opt/consul -config-dir=/etc/consul.d -node=from-a-flag"' |
        install -D -m 644 /dev/stdin old/etc/default/consul
    echo /etc/default/consul > old/DEBIAN/conffiles
    dpkg-deb -Znone --build old debian.deb > output
}

# The database of rpm does not know Debian's programs, so it cannot check dependencies.
add() {
    if [ $format = deb ]; then apt-get install -y "${@:2}" "./$1.deb"; else rpm --upgrade --replacepkgs --nodeps "$1.rpm"; fi &> output
}

remove() {
    if [ $format = deb ]; then apt-get remove -y "$1"; else rpm --erase "$1"; fi &> output
}

eventually() {
    for _ in $(seq 300); do if eval "$1" &> /dev/null; then return; fi; sleep 0.2; done
    false
}

# Prints everything that a change of packages must keep.
state() {
    md5sum "${files[@]}" || true
    stat -c '%u %g %a' "${files[@]}" || true
    id consul || true
    systemctl show consul -p MainPID -p RefuseManualStop -p LoadState
    systemctl is-enabled consul || true
}

data() {
    find /opt/consul -printf '%p %m %u %s %T@\n' | sort
}

start_consul() {
    echo "bind_addr = \"127.0.0.1\" disable_update_check = true $1" > /etc/consul.d/own.hcl
    systemctl --quiet enable --now consul
    eventually 'curl -f 127.0.0.1:8500/v1/agent/self'
}

replace() {
    state > before
    add concord
    state | diff before -
    grep -q 'consul migrate plan' output
    md5sum /usr/bin/consul $unit > ours
    if [ $format = deb ]; then
        if [ "${1-}" = with-upgrade ]; then add newer; fi
        apt-get purge -y consul &> output
    fi
    state | diff before -
    md5sum --quiet --check ours
}

# Restarts the agent as the guide says, and waits until the command in $is_same passes with Concord.
restart_as_concord() {
    systemctl kill --signal=SIGKILL consul
    systemctl restart consul
    eventually "$is_same && curl -f 127.0.0.1:8500/v1/openapi.json"
}

go_back() {
    remove concord
    add consul --reinstall -o Dpkg::Options::=--force-confold -o Dpkg::Options::=--force-confmiss
    cmp consul /usr/bin/consul
    systemctl --quiet enable --now consul
}

a_client_keeps_its_identity_and_services() {
    add consul
    start_consul ''
    curl -fs -X PUT -d '{"Name": "web"}' 127.0.0.1:8500/v1/agent/service/register
    local is_same="curl 127.0.0.1:8500/v1/agent/self | grep $(cat /opt/consul/node-id) && curl -f 127.0.0.1:8500/v1/agent/service/web"
    replace with-upgrade
    restart_as_concord
    systemctl reload consul
    go_back
    eventually "$is_same"
}

the_data_of_a_server_stays_untouched() {
    add consul
    echo 'server = true bootstrap = true' >> /etc/consul.d/consul.hcl
    start_consul ''
    eventually 'consul kv put key value'
    replace
    systemctl stop consul
    data > before
    systemctl start --no-block consul
    eventually "journalctl -u consul --since @$(date +%s -r before) | grep migrating.md"
    data | diff before -
    go_back
    eventually 'consul kv get key | grep value'
    add concord
    grep -q 'consul migrate plan' output
}

a_stopped_agent_keeps_its_user_and_its_edited_files() {
    add consul
    usermod --append --groups adm consul
    for file in "${files[@]}" $unit; do echo '# edited' >> "$file"; done
    chmod 600 "${files[@]}"
    systemctl daemon-reload
    replace
    systemctl cat consul | grep -q '# edited'
}

a_data_directory_in_another_file_stays_in_use() {
    add consul
    mv /etc/consul.d/consul.hcl /etc/consul.d/agent.hcl
    add concord
    [ "$(grep -rh ^data_dir /etc/consul.d)" = 'data_dir = "/opt/consul"' ]
}

# Starts Consul as Ansible's role does: the file $1 runs the program $2 with a configuration outside of /etc/consul.d.
start_managed_consul() {
    echo '{"data_dir": "/opt/consul/data"}' | install -D -m 644 /dev/stdin /etc/consul/config.json
    printf '%s\n' '[Service]' User=consul ExecStart= "ExecStart=$2 agent -config-file=/etc/consul/config.json -config-dir=/etc/consul.d" \
        '[Install]' WantedBy=multi-user.target | install -D -m 644 /dev/stdin "$1"
    systemctl daemon-reload
    start_consul ''
    is_same="curl 127.0.0.1:8500/v1/agent/self | grep $(cat /opt/consul/data/node-id)"
}

a_data_directory_from_a_drop_in_stays_in_use() {
    add consul
    rm /etc/consul.d/consul.hcl
    start_managed_consul /etc/systemd/system/consul.service.d/override.conf /usr/bin/consul
    add concord
    restart_as_concord
    go_back
    eventually "$is_same"
}

a_unit_without_a_package_is_kept() {
    useradd --system --user-group consul
    install -d -o consul /opt/consul /etc/consul.d
    install consul /usr/local/bin/
    start_managed_consul $unit /usr/local/bin/consul
    ln -s $unit /etc/systemd/system/
    add concord
    [ "$(stat -c '%U %G %a' /etc/consul.d)" = 'consul root 755' ]
    remove concord
    systemctl --quiet is-active consul
    add concord
    eval "$(grep -o 'ln -sb .*consul' output)"
    restart_as_concord
    remove concord
    mv /usr/local/bin/consul{.before-concord,}
    systemctl --quiet enable --now consul
    eventually "$is_same && ! curl -f 127.0.0.1:8500/v1/openapi.json"
    systemctl --quiet disable --now consul
    rm /usr/local/bin/consul
}

a_masked_unit_is_kept_and_stays_masked() {
    printf '%s\n' '[Service]' ExecStart=/test/consul > $unit
    cp $unit before
    systemctl --quiet mask consul
    add concord
    cmp before /etc/systemd/system/consul.service.before-concord
    [ "$(systemctl is-enabled consul || true)" = masked ]
}

a_mask_in_place_of_the_unit_stays_in_effect() {
    ln -s /dev/null $unit
    add concord
    [ "$(systemctl is-enabled consul || true)" = masked ]
}

# HashiCorp's package gives /etc/consul.d to the user consul, who can then plant links there.
links_of_the_user_consul_are_not_followed() {
    local target saved file
    for target in missing empty directory; do
        for saved in no yes; do
            add consul
            mkdir -p victim/directory
            touch victim/empty
            find victim -printf '%p %s %T@\n' > before
            for file in "${files[@]}"; do
                runuser -u consul -- ln -sfT /test/victim/$target "$file"
                if [ $saved = yes ]; then echo '# planted' | runuser -u consul -- tee "$file.concord-saved" > output; fi
            done
            add concord
            remove concord
            find victim -printf '%p %s %T@\n' | diff before -
            rm -r victim "${files[@]}"
            clean
        done
    done
}

# dpkg gives FILE.dpkg-new the owner of FILE, also through links.
dpkg_gives_no_file_to_the_user_consul() {
    local file=/etc/consul.d/consul.hcl own=/opt/consul/own plant
    add consul
    touch victim
    # The first round is an installation, and the others are upgrades.
    for plant in "touch $file" "touch $file" "ln -s $own $file" "ln -s $own $file.dpkg-tmp"; do
        runuser -u consul -- sh -c "rm $file; echo > $own; $plant"
        dpkg --unpack concord.deb &> output
        runuser -u consul -- sh -c "ln -sf /test/victim $own.dpkg-new
            ln -sf /test/victim $file.dpkg-new && cp --remove-destination $own $file || true" &> output
        dpkg --force-confold --configure concord &> output
        [ "$(stat -c %U victim)" = root ]
        [ "$(stat -c '%U %G %a' /etc/consul.d)" = 'consul consul 755' ]
    done
    rm victim
}

a_linked_configuration_stays_in_use() {
    add consul
    mv /etc/consul.d/consul.hcl linked.hcl
    ln -s /test/linked.hcl /etc/consul.d/consul.hcl
    replace
    [ "$(readlink /etc/consul.d/consul.hcl)" = /test/linked.hcl ]
}

a_purge_keeps_the_targets_of_links() {
    add concord
    echo '# linked' | tee target.hcl > target.env
    ln -sf /test/target.hcl /etc/consul.d/consul.hcl
    remove concord
    add concord
    remove concord
    ln -sf /test/target.env /etc/consul.d/consul.env
    if [ $format = deb ]; then apt-get purge -y concord &> output; [ ! -L /etc/consul.d/consul.hcl ]; fi
    [ -z "$(dpkg-divert --list '/etc/consul.d/*')" ]
    rm target.hcl target.env
}

removal_leaves_a_stopped_unit_of_another_program_enabled() {
    add concord
    rm /etc/consul.d/consul.hcl
    start_managed_consul /etc/systemd/system/consul.service /test/consul
    systemctl stop consul
    remove concord
    systemctl --quiet is-enabled consul
    systemctl --quiet disable consul
}

removal_stops_an_agent_behind_a_wrapper() {
    add concord
    rm /etc/consul.d/consul.hcl
    printf '%s\n' '#!/bin/sh' '/usr/bin/consul "$@" & wait' | install /dev/stdin /test/wrapper
    start_managed_consul /etc/systemd/system/consul.service /test/wrapper
    add concord --reinstall
    remove concord
    [ "$(systemctl show consul -p MainPID)" = MainPID=0 ]
}

a_client_that_starts_before_the_servers_keeps_trying() {
    add concord
    printf '%s\n' '[Service]' TimeoutStartSec=5 | install -D -m 644 /dev/stdin /etc/systemd/system/consul.service.d/override.conf
    echo 'bind_addr = "127.0.0.1" retry_join = ["127.0.0.2"]' > /etc/consul.d/own.hcl
    systemctl start --no-block consul
    eventually "journalctl -u consul --since @$(date +%s -r /etc/consul.d/own.hcl) | grep 'timed out'"
    /usr/bin/consul agent -dev -node=server -bind=127.0.0.2 -client=127.0.0.2 > /dev/null &
    eventually 'systemctl is-active consul'
    consul leave > output
    eventually 'systemctl is-active consul | grep -x inactive'
    kill $!
    wait
}

a_server_runs_until_its_unit_is_stopped() {
    add concord
    start_consul 'server = true bootstrap = true'
    for signal in TERM KILL; do
        pid=$(systemctl show consul -p MainPID --value)
        kill -$signal "$pid"
        eventually "[ ! -e /proc/$pid ] && systemctl is-active consul"
    done
    systemctl stop consul
    [ "$(systemctl is-active consul || true)" = inactive ]
}

a_directory_for_sockets_keeps_its_permissions() {
    add consul
    install -d -m 750 -o consul -g adm /run/consul
    start_consul 'addresses { http = "127.0.0.1 unix:///run/consul/http.sock" } unix_sockets { mode = "0777" }'
    local is_same='stat -c "%G %a" /run/consul | grep -x "adm 750"'
    add concord
    restart_as_concord
    systemctl --quiet disable --now consul
    rm -r /run/consul
}

a_new_machine_accepts_the_configuration_of_an_old_one() {
    add concord
    [ "$(stat -c '%U %G %a' /etc/consul.d)" = 'root consul 750' ]
    echo 'data_dir = "/opt/consul"' > /etc/consul.d/consul.hcl
    start_consul ''
}

a_new_installation_gets_the_example_and_runs_in_a_sandbox() {
    add concord
    cmp /usr/share/concord/consul.hcl /etc/consul.d/consul.hcl
    [ "$(systemctl is-enabled consul || true)" = disabled ]
    printf '%s\n' '[Service]' {AmbientCapabilities,CapabilityBoundingSet}=CAP_NET_BIND_SERVICE ProtectSystem=strict \
        {NoNewPrivileges,ProtectHome,PrivateTmp,PrivateDevices}=yes SystemCallFilter=@system-service |
        install -D -m 644 /dev/stdin /etc/systemd/system/consul.service.d/override.conf
    start_consul 'server = true bootstrap = true ports { dns = 53 }'
    eventually 'consul kv put key value'
    state > before 2> /dev/null
    add concord --reinstall
    state 2> /dev/null | diff before -
}

the_flags_of_debians_package_outlast_its_purge() {
    add debian
    start_consul ''
    add concord
    apt-get purge -y consul &> output
    systemctl daemon-reload
    systemctl kill --signal=SIGKILL consul
    systemctl stop consul
    systemctl start multi-user.target
    eventually 'curl -f 127.0.0.1:8500/v1/openapi.json && consul members | grep from-a-flag'
    [ ! -e /var/lib/consul/node-id ]
}

# Prints the first code block of the operations page $1 that contains the text $2, without the output of commands.
example() {
    awk -v text="$2" '
        /^```/ && index(block, text) { printf "%s", block; found = 1; exit }
        /^```/ { kind = substr($0, 4); block = ""; next }
        kind != "" && (kind != "console" || sub(/^\$ /, "")) { block = block $0 "\n" }
        END { exit !found }' "/test/operations/$1.md"
}

# Runs such a block, for a cluster of one server.
run() {
    example "$@" > /test/example
    sed -i 's/bootstrap_expect = 3/bootstrap_expect = 1/; s/, "10.0.0.[23]"//g' /test/example
    . /test/example &> /test/output
}

the_examples_of_the_operations_pages_run_under_the_unit() (
    export HOME=/root
    ip address add 10.0.0.1/24 dev lo
    add concord
    example audit 'audit {' > /etc/consul.d/audit.hcl
    example tls unix_sockets > /etc/consul.d/socket.hcl
    run production consul-setup
    run production 'cat > server.hcl'
    eventually 'curl -f 127.0.0.1:8500/v1/status/leader | grep 8300'
    for step in 'acl bootstrap' set-agent-token 'autopilot state' -name=snapshots -name=metrics; do run production "$step"; done
    eventually 'ls /var/backups/consul/*.snap'
    systemctl --quiet disable --now consul-snapshot
    OLD=$(sed -n 's/^encrypt *= "\(.*\)"/\1/p' consul.hcl)
    run gossip-encryption keygen
    run history 'consul history key'
    consul kv put key value > /test/output
    run snapshots 'snapshot restore'
    systemctl stop consul
    run recovery 'raft recover'
    run recovery 'raft repair'
    systemctl start consul
    eventually 'consul kv get -http-addr=unix:///run/consul/http.sock key | grep value'
    consul audit verify /var/log/consul/audit*.json > /test/output
)

clean() {
    { dpkg --purge concord consul; rpm --erase concord; rpm --erase consul; userdel consul; } &> /dev/null || true
    rm -rf /etc/consul{,.d} /opt/consul /var/{lib,log}/consul /etc/systemd/system/consul.service* $unit*
    systemctl daemon-reload
}

# Runs cases, each on a clean machine.
try() {
    for case; do
        echo "$format: $case"
        $case
        clean
    done
}

build_stand_ins
for format in rpm deb; do
    try a_client_keeps_its_identity_and_services the_data_of_a_server_stays_untouched \
        a_stopped_agent_keeps_its_user_and_its_edited_files a_data_directory_in_another_file_stays_in_use \
        a_data_directory_from_a_drop_in_stays_in_use a_unit_without_a_package_is_kept \
        removal_leaves_a_stopped_unit_of_another_program_enabled removal_stops_an_agent_behind_a_wrapper \
        a_client_that_starts_before_the_servers_keeps_trying a_server_runs_until_its_unit_is_stopped \
        a_directory_for_sockets_keeps_its_permissions a_masked_unit_is_kept_and_stays_masked \
        a_mask_in_place_of_the_unit_stays_in_effect links_of_the_user_consul_are_not_followed \
        a_linked_configuration_stays_in_use a_purge_keeps_the_targets_of_links \
        a_new_machine_accepts_the_configuration_of_an_old_one a_new_installation_gets_the_example_and_runs_in_a_sandbox
done
try dpkg_gives_no_file_to_the_user_consul
try the_flags_of_debians_package_outlast_its_purge the_examples_of_the_operations_pages_run_under_the_unit
touch passed
echo "the packages work"
