//! `OpenTofu` with the Consul provider, and with its state in Consul.

use std::process::Command;

use serde_json::{Value, json};
use tests::{Agent, Program};

use crate::{ACLS, downloaded, manage};

const RESOURCES: &str = r#"
terraform {
  required_providers {
    consul = { source = "registry.terraform.io/hashicorp/consul" }
  }
  backend "consul" { path = "state/test" }
}
resource "consul_keys" "settings" {
  key {
    path   = "app/color"
    value  = "blue"
    delete = true
  }
}
resource "consul_key_prefix" "tree" {
  path_prefix = "tree/"
  subkeys     = { "a" = "1", "b/c" = "2" }
}
resource "consul_node" "old" {
  name    = "old"
  address = "127.0.0.9"
}
resource "consul_service" "db" {
  name = "db"
  node = consul_node.old.name
  port = 5432
  tags = ["main"]
}
resource "consul_acl_policy" "read" {
  name  = "read"
  rules = "key_prefix \"\" { policy = \"read\" }"
}
resource "consul_acl_role" "reader" {
  name     = "reader"
  policies = [consul_acl_policy.read.id]
}
resource "consul_acl_token" "reader" {
  roles = [consul_acl_role.reader.name]
}
resource "consul_prepared_query" "near" {
  name    = "near"
  service = consul_service.db.name
}
resource "consul_config_entry" "defaults" {
  kind        = "service-defaults"
  name        = "api"
  # The provider compares with its own encoding of the entry, which has these empty objects.
  config_json = jsonencode({ Protocol = "http", Expose = {}, MeshGateway = {}, TransparentProxy = {} })
}
resource "consul_config_entry" "intentions" {
  kind        = "service-intentions"
  name        = "api"
  config_json = jsonencode({ Sources = [{ Name = "web", Action = "allow", Precedence = 9, Type = "consul" }] })
}
resource "consul_config_entry_service_resolver" "api" {
  name            = consul_config_entry.defaults.name
  connect_timeout = "3s"
  request_timeout = "7s"
}
"#;

#[test]
fn opentofu_applies_plans_nothing_more_and_destroys() {
    let (agent, dir) = (
        Agent::server(&Program::ours(), &["-node=n1", ACLS]),
        tempfile::tempdir().expect("a folder"),
    );
    let get = |path: &str| manage(&agent, "GET", path, &Value::Null);
    manage(&agent, "PUT", "/v1/session/create", &json!({}));
    std::fs::write(dir.path().join("main.tf"), RESOURCES).expect("written");
    let tofu = |arguments: &[&str]| {
        let mut command = Command::new(downloaded("tofu"));
        command
            .args(arguments)
            .arg("-no-color")
            .current_dir(dir.path())
            .env("CHECKPOINT_DISABLE", "1");
        command
            .env("CONSUL_HTTP_ADDR", agent.address().port(8500).to_string())
            .env("CONSUL_HTTP_TOKEN", "root");
        let output = command.output().expect("OpenTofu runs");
        let printed =
            String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        assert!(output.status.success(), "{arguments:?}: {printed}");
        let is_summary = |line: &&str| line.contains("complete!") || line.starts_with("No changes");
        println!("tofu {}: {}", arguments[0], printed.lines().find(is_summary).unwrap_or_default());
    };
    tofu(&["init", &format!("-plugin-dir={}", downloaded("plugins").display())]);
    tofu(&["apply", "-auto-approve"]);
    assert_eq!(get("/v1/kv/?keys"), json!(["app/color", "state/test", "tree/a", "tree/b/c"]));
    tofu(&["plan", "-detailed-exitcode"]);
    tofu(&["destroy", "-auto-approve"]);
    assert_eq!(get("/v1/kv/?keys"), json!(["state/test"]));
    assert_eq!(
        [get("/v1/catalog/service/db"), get("/v1/config/service-defaults"), get("/v1/acl/roles")],
        [(); 3].map(|()| json!([]))
    );
}
