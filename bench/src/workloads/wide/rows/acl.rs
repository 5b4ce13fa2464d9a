//! Rows for ACL objects and logins.

use crate::workloads::wide::operation::{Operation, http};

pub const TOKEN: &str =
    r#"PUT /v1/acl/token {"Description": "t-{n}", "Roles": [{"Name": "role-{few}"}]}"#;
pub const POLICY: &str = r#"PUT /v1/acl/policy {"Name": "p-{n}", "Rules": "acl = \"read\""}"#;
pub const ROLE: &str =
    r#"PUT /v1/acl/role {"Name": "r-{n}", "Policies": [{"Name": "policy-{few}"}]}"#;
pub const METHOD: &str =
    r#"PUT /v1/acl/auth-method {"Name": "m-{n}", "Type": "jwt", "Config": {method}}"#;
pub const RULE: &str = r#"PUT /v1/acl/binding-rule {"AuthMethod": "login", "BindType": "service", "BindName": "b-{n}", "Selector": "value.project==none"}"#;
pub const LOGIN: &str = r#"POST /v1/acl/login {"AuthMethod": "login", "BearerToken": "{jwt}"}"#;
const LEGACY: &str = r#"PUT /v1/acl/create {"Name": "l-{n}", "Type": "client", "Rules": "key \"a\" { policy = \"read\" }"}"#;

pub const ONCE: &str = "works once in the life of a cluster";
const PROVIDER: &str = "needs an OIDC provider";

pub const ROWS: &[Operation] = &[
    http("GET /v1/acl/tokens", "role-1").after(&[TOKEN]),
    http("GET /v1/acl/tokens?limit=20", "AccessorID").after(&[TOKEN]).added(),
    http("GET /v1/acl/tokens?policy={id}", "bench").after(&["GET /v1/acl/policy/name/bench"]),
    http("GET /v1/acl/policies", "policy-1").after(&[POLICY]),
    http("GET /v1/acl/roles", "role-1").after(&[ROLE]),
    http("GET /v1/acl/auth-methods", "login"),
    http("GET /v1/acl/binding-rules", "login"),
    http("GET /v1/acl/list", "ID").added(),
    http(LOGIN, "SecretID"),
    http("POST /v1/acl/logout?token={secret}", "").after(&[LOGIN]),
    http("GET /v1/acl/token/self", "wide"),
    http("GET /v1/acl/token/{accessor}", "role-{few}"),
    http("GET /v1/acl/token/{accessor}?expanded=true", "policy-{few}"),
    http(TOKEN, "SecretID"),
    http(r#"PUT /v1/acl/token/{accessor} {"Description": "{n}", "Roles": [{"Name": "role-{few}"}]}"#, "role-{few}"),
    http("PUT /v1/acl/token/{accessor}/clone {}", "role-{few}"),
    http("DELETE /v1/acl/token/{id}", "true").after(&[TOKEN]),
    http("GET /v1/acl/policy/name/policy-{few}", "svc-{few}"),
    http("GET /v1/acl/policy/{id}", "p-{n}").after(&[POLICY]),
    http(POLICY, "p-{n}"),
    http(r#"PUT /v1/acl/policy/{id} {"Name": "p-{n}", "Rules": ""}"#, "p-{n}").after(&[POLICY]),
    http("DELETE /v1/acl/policy/{id}", "true").after(&[POLICY]),
    http("GET /v1/acl/role/name/role-{few}", "policy-{few}"),
    http("GET /v1/acl/role/{id}", "r-{n}").after(&[ROLE]),
    http(ROLE, "r-{n}"),
    http(r#"PUT /v1/acl/role/{id} {"Name": "r-{n}"}"#, "r-{n}").after(&[ROLE]),
    http("DELETE /v1/acl/role/{id}", "true").after(&[ROLE]),
    http("GET /v1/acl/auth-method/login", "jwt"),
    http(METHOD, "m-{n}"),
    http(r#"PUT /v1/acl/auth-method/m-{n} {"Type": "jwt", "Description": "new", "Config": {method}}"#, "new").after(&[METHOD]),
    http("DELETE /v1/acl/auth-method/m-{n}", "true").after(&[METHOD]),
    http("GET /v1/acl/binding-rule/{id}", "b-{n}").after(&[RULE]),
    http(RULE, "b-{n}"),
    http(r#"PUT /v1/acl/binding-rule/{id} {"AuthMethod": "login", "BindType": "service", "BindName": "new", "Selector": "value.project==none"}"#, "new").after(&[RULE]),
    http("DELETE /v1/acl/binding-rule/{id}", "true").after(&[RULE]),
    http("GET /v1/acl/replication", "Enabled"),
    http("GET /v1/acl/explain?resource=key&name={key}&access=read", "wide").added(),
    http("GET /v1/acl/templated-policies", "builtin/node").added(),
    http("GET /v1/acl/templated-policy/name/builtin/node", "builtin/node").added(),
    http(r#"POST /v1/acl/templated-policy/preview/builtin/node {"Name": "{node}"}"#, "{node}").added(),
    http(r#"POST /v1/acl/rules/translate key "{key}" { policy = "read" }"#, "key_prefix").added(),
    http("GET /v1/acl/rules/translate/{id}", "key_prefix").after(&[LEGACY, "GET /v1/acl/token/self?token={id}"]).added(),
    http(LEGACY, "ID").added(),
    http(r#"PUT /v1/acl/update {"ID": "{id}", "Name": "new"}"#, "{id}").after(&[LEGACY]).added(),
    http("GET /v1/acl/info/{id}", "l-{n}").after(&[LEGACY]).added(),
    http("PUT /v1/acl/clone/{id}", "ID").after(&[LEGACY]).added(),
    http("PUT /v1/acl/destroy/{id}", "true").after(&[LEGACY]).added(),
    http("PUT /v1/acl/bootstrap", "").untimed(ONCE),
    http("POST /v1/acl/oidc/auth-url", "").untimed(PROVIDER),
    http("POST /v1/acl/oidc/callback", "").untimed(PROVIDER),
];
