//! Flags of `consul agent` that Consul 1.0 removed. They work as the flags that replaced them.

/// A removed flag.
#[derive(Clone, Copy, Debug)]
pub struct OldFlag {
    /// Its name.
    pub flag: &'static str,
    /// Description for `consul agent -h`.
    pub doc: &'static str,
    meaning: FlagEffect,
}

#[derive(Clone, Copy, Debug)]
enum FlagEffect {
    /// The flag that replaced it.
    Flag(&'static str),
    /// An argument of a provider in `-retry-join`.
    Argument(&'static str, &'static str),
}

const fn argument(flag: &'static str, doc: &'static str, provider: &'static str, name: &'static str) -> OldFlag {
    OldFlag { flag, doc, meaning: FlagEffect::Argument(provider, name) }
}

const AWS: &str = "Old form of -retry-join \"provider=aws ...\".";
const AZURE: &str = "Old form of -retry-join \"provider=azure ...\".";
const GCE: &str = "Old form of -retry-join \"provider=gce ...\".";

/// The rows.
pub static OLD_FLAGS: &[OldFlag] = &[
    OldFlag { flag: "dc", doc: "Old name of -datacenter.", meaning: FlagEffect::Flag("datacenter") },
    argument("retry-join-azure-tag-name", AZURE, "azure", "tag_name"),
    argument("retry-join-azure-tag-value", AZURE, "azure", "tag_value"),
    argument("retry-join-ec2-region", AWS, "aws", "region"),
    argument("retry-join-ec2-tag-key", AWS, "aws", "tag_key"),
    argument("retry-join-ec2-tag-value", AWS, "aws", "tag_value"),
    argument("retry-join-gce-credentials-file", GCE, "gce", "credentials_file"),
    argument("retry-join-gce-project-name", GCE, "gce", "project_name"),
    argument("retry-join-gce-tag-value", GCE, "gce", "tag_value"),
    argument("retry-join-gce-zone-pattern", GCE, "gce", "zone_pattern"),
];

/// Replaces removed flags. The arguments of a provider become one `-retry-join` where the first of them stands.
pub(crate) fn replace_old_flags(given: &[(String, String)]) -> Vec<(String, String)> {
    let mut flags: Vec<(String, String)> = Vec::with_capacity(given.len());
    for (flag, value) in given {
        match OLD_FLAGS.iter().find(|row| row.flag == flag).map(|row| row.meaning) {
            None => flags.push((flag.clone(), value.clone())),
            Some(FlagEffect::Flag(new)) => flags.push((new.to_owned(), value.clone())),
            Some(FlagEffect::Argument(..)) if value.is_empty() => {}
            Some(FlagEffect::Argument(provider, name)) => {
                let provider = format!("provider={provider}");
                let argument = format!(" {name}={value:?}");
                let entry = flags.iter_mut().find(|(flag, text)| flag == "retry-join" && text.starts_with(&provider));
                match entry {
                    Some((_, text)) => text.push_str(&argument),
                    None => flags.push(("retry-join".to_owned(), provider + &argument)),
                }
            }
        }
    }
    flags
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Provider;
    use crate::schema::setting_of_flag;

    #[test]
    fn arguments_of_a_provider_become_one_entry() {
        let given = [
            ("retry-join-ec2-region", "us-east-1"),
            ("dc", "east"),
            ("retry-join-gce-tag-value", "consul"),
            ("retry-join-ec2-tag-key", "aws:autoscaling:groupName"),
            ("retry-join-ec2-tag-value", "a \"b\""),
            ("retry-join-azure-tag-name", ""),
        ];
        let given = given.map(|(flag, value)| (flag.to_owned(), value.to_owned()));
        let flags = replace_old_flags(&given);
        let names: Vec<&str> = flags.iter().map(|(flag, _)| flag.as_str()).collect();
        assert_eq!(names, ["retry-join", "datacenter", "retry-join"]);
        let aws = Provider::parse(&flags[0].1).expect("a provider");
        let arguments = ["region", "tag_key", "tag_value"].map(|name| aws.get(name));
        assert_eq!(arguments, ["us-east-1", "aws:autoscaling:groupName", "a \"b\""]);
        assert_eq!(flags[2].1, "provider=gce tag_value=\"consul\"");
    }

    #[test]
    fn every_replacement_exists_and_no_removed_flag_does() {
        for row in OLD_FLAGS {
            assert!(setting_of_flag(row.flag).is_none(), "{}", row.flag);
            match row.meaning {
                FlagEffect::Flag(new) => assert!(setting_of_flag(new).is_some(), "{new}"),
                FlagEffect::Argument(provider, name) => {
                    let entry = Provider::parse(&format!("provider={provider} {name}=x")).expect("a provider");
                    assert_eq!(entry.problem(), None);
                }
            }
        }
    }
}
