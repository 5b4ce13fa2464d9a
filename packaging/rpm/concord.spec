# `cargo xtask release` defines concord_version and concord_files, a directory with the finished files.
%global __os_install_post %{nil}
%global debug_package %{nil}
%global _build_id_links none
%global _buildhost reproducible
%global use_source_date_epoch_as_buildtime 1
%global clamp_mtime_to_source_date_epoch 1

Name: concord
Version: %{concord_version}
Release: 1
Summary: Service catalog, key-value store and service mesh, compatible with Consul
License: Apache-2.0 OR MIT
Conflicts: consul
AutoReqProv: no
Requires(pre): /usr/sbin/useradd

%description
The program consul runs as a server or client agent and is its own command
line. It has the flags, configuration, HTTP API and DNS names of Consul.

%install
cp -a %{concord_files}/. %{buildroot}

%pre
getent group consul >/dev/null || groupadd --system consul
getent passwd consul >/dev/null ||
    useradd --system --gid consul --home-dir /etc/consul.d --no-create-home --shell /sbin/nologin consul

%post
# Never starts or restarts the agent: servers must restart one at a time.
if [ -d /run/systemd/system ]; then systemctl daemon-reload; fi

%preun
if [ "$1" = 0 ] && [ -d /run/systemd/system ]; then systemctl disable --now consul.service; fi

%files
/usr/bin/consul
/usr/lib/systemd/system/consul.service
/usr/share/concord
%doc /usr/share/doc/concord
%dir %attr(750, root, consul) /etc/consul.d
%config(noreplace) /etc/consul.d/consul.hcl
