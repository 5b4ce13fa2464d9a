//! Edits of ACL objects that take access away.

use acl::{Authorizer, Rules, Syntax};
use model::restore::rules_deny;
use model::{AclAuthMethod, AclBindingRule, AclLink, AclPolicy, AclRole, AclToken, Json};
use state::{Retained, View};

use super::{States, loses, restricts};
use crate::acl::AclSettings;

/// Settings of auth methods in which another element only admits more.
const ALLOWLISTS: [&str; 4] =
    ["JWTValidationPubKeys", "JWTSupportedAlgs", "BoundAudiences", "AllowedRedirectURIs"];

/// Returns the tokens with other legacy rules, and those whose secret was deleted and then given to
/// a token with fewer links or an earlier expiration.
pub(super) fn tokens(states: States<'_>) -> Vec<Retained> {
    let ids = |links: &[AclLink]| Vec::from_iter(links.iter().map(|it| it.id.clone()));
    let is_narrowed = |old: &AclToken| {
        let Some(new) = states.live.acl_token_by_secret(&old.secret_id) else { return false };
        let AclToken {
            policies,
            roles,
            service_identities,
            node_identities,
            templated_policies,
            local,
            expiration_time,
            create_time,
            rules,
            modify_index,
            accessor_id: _,
            secret_id: _,
            name: _,
            description: _,
            auth_method: _,
            hash: _,
            create_index: _,
        } = &**new;
        let grants_less = || {
            ids(policies) != ids(&old.policies)
                || ids(roles) != ids(&old.roles)
                || loses(&old.service_identities, service_identities)
                || loses(&old.node_identities, node_identities)
                || loses(&old.templated_policies, templated_policies)
                || (*local && !old.local)
                || expiration_time.is_some_and(|new| old.expiration_time.is_none_or(|it| new < it))
        };
        states.is_later(*modify_index, Some(old.modify_index))
            && (*rules != old.rules || (*create_time != old.create_time && grants_less()))
    };
    let narrowed = states.saved.acl_tokens().filter(|it| is_narrowed(it));
    narrowed.map(|it| Retained::Token(it.accessor_id.clone())).collect()
}

/// Returns the IDs of the policies that grant less, and of those that binding rules depend on.
pub(super) fn policies(states: States<'_>, settings: &AclSettings) -> Vec<String> {
    let bindings = Bindings::of(states, "policy");
    let stays = |new: &AclPolicy| match states.saved.acl_policy(&new.id) {
        Some(old) => {
            states.is_later(new.modify_index, Some(old.modify_index))
                && (narrows_policy(old, new, settings)
                    || bindings.follow_renaming(&old.name, &new.name, rules_deny(&new.rules)))
        }
        None => {
            states.is_later(new.modify_index, None)
                && bindings.need(&new.name, rules_deny(&new.rules))
        }
    };
    states.live.acl_policies().filter(|it| stays(it)).map(|it| it.id.clone()).collect()
}

/// Returns whether the version `new` of a policy takes away some access. Rules that cannot be
/// compared count as narrowed.
fn narrows_policy(old: &AclPolicy, new: &AclPolicy, settings: &AclSettings) -> bool {
    let parse = |policy: &AclPolicy| {
        let rules = Rules::parse(&policy.rules, Syntax::Current).ok()?;
        Some(Authorizer::new([&rules], settings.default))
    };
    let narrows = || parse(old).zip(parse(new)).is_none_or(|(old, new)| new.narrows(&old));
    restricts(&old.datacenters, &new.datacenters) || (old.rules != new.rules && narrows())
}

/// Returns the roles that binding rules depend on.
pub(super) fn roles(states: States<'_>) -> Vec<Retained> {
    let bindings = Bindings::of(states, "role");
    let stays = |new: &AclRole| {
        let old = states.saved.acl_role(&new.id);
        let denies = role_denies(states.live, new);
        states.is_later(new.modify_index, old.map(|it| it.modify_index))
            && match old {
                Some(old) => bindings.follow_renaming(&old.name, &new.name, denies),
                None => bindings.need(&new.name, denies),
            }
    };
    states.live.acl_roles().filter(|it| stays(it)).map(|it| Retained::Role(it.id.clone())).collect()
}

fn role_denies(view: &View, role: &AclRole) -> bool {
    role.policies.iter().filter_map(|it| view.acl_policy(&it.id)).any(|it| rules_deny(&it.rules))
}

/// Current binding rules of one type that exist after the restore. They find roles and policies by
/// name.
struct Bindings<'a> {
    all: Vec<&'a AclBindingRule>,
    /// Those that keep their current version.
    retained: Vec<&'a AclBindingRule>,
}

impl<'a> Bindings<'a> {
    fn of(states: States<'a>, bind_type: &str) -> Self {
        let typed = || states.live.acl_binding_rules().filter(|it| it.bind_type == bind_type);
        let retained =
            Vec::from_iter(typed().filter(|it| narrows_rule(states, it)).map(|it| &**it));
        let saved = typed().filter(|it| states.saved.acl_binding_rule(&it.id).is_some());
        Self { all: saved.map(|it| &**it).chain(retained.iter().copied()).collect(), retained }
    }

    /// Returns whether logins lose an object through its new name, or gain its denials.
    fn follow_renaming(&self, old: &str, new: &str, denies: bool) -> bool {
        old != new && (self.all.iter().any(|it| may_bind(it, old)) || self.need(new, denies))
    }

    /// Returns whether logins need an object by a name that the snapshot lacks: for its denials, or
    /// because a rule that stays names it.
    fn need(&self, name: &str, denies: bool) -> bool {
        self.retained.iter().any(|it| model::same_name(&it.bind_name, name))
            || (denies && self.all.iter().any(|it| may_bind(it, name)))
    }
}

/// Returns whether some login could give the `BindName` of a rule this value.
fn may_bind(rule: &AclBindingRule, name: &str) -> bool {
    let (pattern, name) = (rule.bind_name.to_lowercase(), name.to_lowercase());
    match (pattern.split_once("${"), pattern.rsplit_once('}')) {
        (Some((start, _)), Some((_, end))) => name.starts_with(start) && name.ends_with(end),
        _ => pattern == name,
    }
}

/// Returns whether a rule may give a login a `deny` rule.
fn binds_denial(view: &View, rule: &AclBindingRule) -> bool {
    match rule.bind_type.as_str() {
        "role" => view.acl_roles().any(|it| may_bind(rule, &it.name) && role_denies(view, it)),
        "policy" => view.acl_policies().any(|it| may_bind(rule, &it.name) && rules_deny(&it.rules)),
        _ => false,
    }
}

/// Returns the binding rules that bind less, or more denials.
pub(super) fn binding_rules(states: States<'_>) -> Vec<Retained> {
    let narrowed = states.live.acl_binding_rules().filter(|it| narrows_rule(states, it));
    narrowed.map(|it| Retained::BindingRule(it.id.clone())).collect()
}

fn narrows_rule(states: States<'_>, new: &AclBindingRule) -> bool {
    let AclBindingRule {
        id,
        auth_method,
        selector,
        bind_type,
        bind_name,
        bind_vars,
        modify_index,
        description: _,
        create_index: _,
    } = new;
    let old = states.saved.acl_binding_rule(id);
    if !states.is_later(*modify_index, old.map(|it| it.modify_index)) {
        return false;
    }
    let Some(old) = old else {
        return states.saved.acl_auth_method(auth_method).is_some()
            && binds_denial(states.live, new);
    };
    (bind_type, bind_name, bind_vars) != (&old.bind_type, &old.bind_name, &old.bind_vars)
        || (*selector != old.selector && (!selector.is_empty() || binds_denial(states.live, new)))
}

/// Returns the auth methods that admit fewer logins, or issue weaker tokens.
pub(super) fn auth_methods(states: States<'_>) -> Vec<Retained> {
    let is_narrowed = |new: &AclAuthMethod| {
        let AclAuthMethod {
            name,
            kind,
            max_token_ttl,
            token_locality,
            config,
            modify_index,
            display_name: _,
            description: _,
            token_name_format: _,
            create_index: _,
        } = new;
        let Some(old) = states.saved.acl_auth_method(name) else { return false };
        let ttl = |text: &str| model::parse_duration(text).ok().filter(|it| !it.is_zero());
        states.is_later(*modify_index, Some(old.modify_index))
            && (*kind != old.kind
                || ttl(max_token_ttl)
                    .is_some_and(|new| ttl(&old.max_token_ttl).is_none_or(|old| new < old))
                || (old.token_locality == "global" && token_locality != "global")
                || narrows_config(&old.config, config))
    };
    let narrowed = states.live.acl_auth_methods().filter(|it| is_narrowed(it));
    narrowed.map(|it| Retained::AuthMethod(it.name.clone())).collect()
}

/// Returns whether the settings of an auth method differ by more than longer [`ALLOWLISTS`].
fn narrows_config(old: &Json, new: &Json) -> bool {
    let (Some(before), Some(after)) = (old.as_object(), new.as_object()) else { return old != new };
    before.keys().chain(after.keys()).any(|name| match (&old[name], &new[name]) {
        (Json::Array(old), Json::Array(new))
            if !old.is_empty() && ALLOWLISTS.iter().any(|it| it.eq_ignore_ascii_case(name)) =>
        {
            loses(old, new)
        }
        (old, new) => old != new,
    })
}
