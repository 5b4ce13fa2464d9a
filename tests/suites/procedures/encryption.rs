//! Changes of gossip keys, certificates and their authority.

use tests::witness::Check;

use crate::site::{Excuse, GOSSIP, RESTART, Setup, Site};

/// Library that changes the time that a process sees.
const FAKETIME: &str = "/usr/lib/*/faketime/libfaketimeMT.so.1";

/// Gives each server a new certificate from the authority in a directory.
fn renew(site: &mut Site, authority: &str) {
    site.run(&format!(
        r#"(set -e; cd {authority}; for n in 0 1 2; do rm -f dc1-server-consul-0*
            consul tls cert create -server
            scp dc1-server-consul-0-key.pem 10.0.0.$((n + 1)):etc/consul.d/dc1-server-consul-$n-key.pem
            scp dc1-server-consul-0.pem 10.0.0.$((n + 1)):etc/consul.d/dc1-server-consul-$n.pem
        done)"#
    ));
    site.until(
        "openssl s_client -connect 10.0.0.3:8501 < /dev/null | openssl x509 |
         cmp - $MACHINES/10.0.0.3/etc/consul.d/dc1-server-consul-2.pem",
    );
}

/// Replaces `ca_file` on all machines, and for the administrator.
fn trust(site: &mut Site, files: &str) {
    site.run(&format!("cat {files} > trusted.pem && export CONSUL_CACERT=$PWD/trusted.pem"));
    site.run(
        "for machine in $SERVERS $CLIENTS $CALLER; do
         scp trusted.pem $machine:etc/consul.d/consul-agent-ca.pem && ssh $machine systemctl reload consul; done",
    );
    site.witness.await_writes(20);
}

/// Writes a file of settings on each machine, and restarts its agent.
fn configure(site: &mut Site, file: &str, settings: &str) {
    site.expect_restart_of_consul();
    let command =
        format!(r#"echo "{settings}" > /etc/consul.d/{file} && systemctl restart consul"#);
    site.run(&format!(r#"in_turn "$SERVERS $CLIENTS $CALLER" '{command}'"#));
}

#[test]
#[ignore = "needs root, and Consul in CONCORD_ORACLE"]
fn keys_and_certificates_are_replaced() {
    let mut site = Site::build(&Setup::default());
    site.change("Rotating the gossip key", &[], |site| {
        site.admin.follow(GOSSIP, "Rotating the key", &[("$CLIENTS", "$CLIENTS $CALLER")]);
    });
    site.change("Rotating the secret of the servers", &[], |site| {
        site.run("curl -X POST -H \"X-Consul-Token: $CONSUL_HTTP_TOKEN\" localhost:8500/v1/operator/server-secret/rotate");
    });
    site.change("Renewing certificates", &[], |site| renew(site, "."));
    site.change("Replacing the CA", &[], |site| {
        site.run("mkdir new && (cd new && consul tls ca create)");
        trust(site, "consul-agent-ca.pem new/consul-agent-ca.pem");
        renew(site, "new");
        trust(site, "new/consul-agent-ca.pem");
        // Open connections would hide a mistake.
        site.expect_restart_of_consul();
        site.run(r#"in_turn "$SERVERS $CLIENTS" 'systemctl restart consul'"#);
    });
    site.finish();
}

#[test]
#[ignore = "needs root, and Consul in CONCORD_ORACLE"]
fn a_running_cluster_is_encrypted() {
    let mut site = Site::build(&Setup { is_unencrypted: true, ..Setup::default() });
    site.change("Enabling encryption in a running pool", &[RESTART], |site| {
        let key = site.run("consul keygen");
        for (outgoing, incoming) in [(false, false), (true, false), (true, true)] {
            let verify = format!(
                "encrypt_verify_outgoing = {outgoing} encrypt_verify_incoming = {incoming}"
            );
            configure(site, "gossip.hcl", &format!(r#"encrypt = \"{key}\" {verify}"#));
        }
    });
    site.change("Enabling TLS in a running cluster", &[RESTART], |site| {
        site.run(
            r#"(set -e; for machine in $SERVERS $CLIENTS $CALLER; do
                case " $SERVERS " in *" $machine "*) kind=server ;; *) kind=client ;; esac
                rm -f dc1-$kind-consul-*; consul tls cert create -$kind
                scp dc1-$kind-consul-0.pem $machine:etc/agent.pem
                scp dc1-$kind-consul-0-key.pem $machine:etc/agent.key
            done)"#,
        );
        let mut settings = r#"ca_file = \"/etc/consul.d/consul-agent-ca.pem\"
            cert_file = \"/etc/agent.pem\" key_file = \"/etc/agent.key\""#
            .to_owned();
        for step in [
            "",
            " verify_outgoing = true",
            " verify_incoming_rpc = true verify_server_hostname = true",
        ] {
            settings += step;
            configure(site, "tls.hcl", &settings);
        }
    });
    site.finish();
}

#[test]
#[ignore = "needs root, and Consul in CONCORD_ORACLE"]
fn certificates_from_a_wrong_clock_are_replaced() {
    let mut site = Site::build(&Setup::default());
    site.run(&format!(
        r#"in_turn "$SERVERS" 'echo +0 > /etc/faketimerc && echo LD_PRELOAD=$(ls {FAKETIME}) \
            FAKETIME_CACHE_DURATION=1 FAKETIME_DONT_FAKE_MONOTONIC=1 > /etc/consul.d/consul.env &&
            systemctl restart consul'"#
    ));
    let signed = "A server whose clock is ahead signs certificates that are not valid yet";
    let refused = Excuse(Check::Requests, "docs/operations/tls.md", signed);
    site.change("The leader's clock is two hours ahead, and is corrected", &[refused], |site| {
        site.run("wrong=$(leader_last | sed 's/.* //') && ssh $wrong 'echo +2h > /etc/faketimerc'");
        site.until("grep clocks <(consul troubleshoot cluster) | grep -v passing");
        site.run("ssh $BACKEND 'systemctl restart consul && systemctl restart api-proxy' &");
        site.witness.await_writes(60);
        site.run("ssh $wrong 'echo +0 > /etc/faketimerc'");
    });
    site.finish();
}
