//! Secrets inside of free-form values, such as the headers of a check or the settings of a
//! provider.

use model::without_password;
use serde_json::Value;

/// Replacement for secrets, even if they are not set.
pub(super) const HIDDEN: &str = "hidden";

/// Returns whether a value with this name is a secret, by Consul's rule.
pub(super) fn is_secret(name: &str) -> bool {
    contains_any(name, &["key", "token", "secret", "password"])
}

/// Returns whether a name contains a word, in any spelling that the decoder accepts.
fn contains_any(name: &str, words: &[&str]) -> bool {
    let letters: String = lenient::letters(name).collect();
    words.iter().any(|word| letters.contains(word))
}

/// Names of secrets that Consul's rule misses.
const MORE_NAMES: [&str; 4] = ["authorization", "cookie", "credential", "jwt"];

/// Hides all texts under the name of a secret, at any depth. Numbers such as `PrivateKeyBits` stay.
pub(super) fn hide_named(value: &Value) -> Value {
    hide(value, false)
}

/// Hides all texts, for values in which a secret can have any name or none.
pub(super) fn hide_all(value: &Value) -> Value {
    hide(value, true)
}

fn hide(value: &Value, is_hidden: bool) -> Value {
    match value {
        Value::String(_) if is_hidden => HIDDEN.into(),
        Value::String(text) => without_password(text, HIDDEN).into(),
        Value::Array(items) => items.iter().map(|item| hide(item, is_hidden)).collect(),
        Value::Object(fields) => {
            let is_named = |name: &str| is_secret(name) || contains_any(name, &MORE_NAMES);
            fields
                .iter()
                .map(|(name, value)| (name.clone(), hide(value, is_hidden || is_named(name))))
                .collect()
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => value.clone(),
    }
}

/// Hides the secret values in an entry such as `provider=aws secret_access_key=...`.
pub(super) fn hide_arguments(entry: &str) -> String {
    let shown = |(name, value, written): (&str, String, &str)| match is_secret(name) {
        true => format!("{name}={HIDDEN}"),
        false if written == value => format!("{name}={}", without_password(written, HIDDEN)),
        false => format!("{name}={:?}", without_password(&value, HIDDEN)),
    };
    crate::provider::arguments(entry).into_iter().map(shown).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn secrets_are_hidden_at_any_depth() {
        let given = json!({"auth_method": [{"params": {"secret_id": "x", "role": "r"}}], "private_key_bits": 256,
            "To_Ken": "x", "Authorization": ["x"], "address": "https://user:x@vault/a@b"});
        let shown = json!({"auth_method": [{"params": {"secret_id": "hidden", "role": "r"}}], "private_key_bits": 256,
            "To_Ken": "hidden", "Authorization": ["hidden"], "address": "https://hidden@vault/a@b"});
        assert_eq!(hide_named(&given), shown);
    }

    #[test]
    fn quoted_secrets_are_hidden_completely() {
        let entry = "provider=os password='x y=z' tag_value=\"a b\"\tsecret=x";
        assert_eq!(
            hide_arguments(entry),
            r#"provider=os password=hidden tag_value="a b" secret=hidden"#
        );
        assert_eq!(
            hide_arguments("provider=os region= password = x user_name=u"),
            "provider=os region= password=hidden user_name=u"
        );
    }
}
