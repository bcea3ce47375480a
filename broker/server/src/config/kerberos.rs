//! `[broker.kerberos]`, and its rules that turn a principal into a user's name. They have Kafka's and Hadoop's syntax.

use std::path::PathBuf;

use regex_lite::{Captures, Regex};
use serde::{Deserialize, Serialize};

/// `[broker.kerberos]`: offers GSSAPI at the listeners with SASL.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[non_exhaustive]
pub struct KerberosConfig {
    /// The broker's keytab. Required.
    pub keytab: PathBuf,
    /// Its principal, such as `kafka/broker1.example.com`. Default: the keytab's only one.
    pub principal: Option<String>,
    /// The first rule that fits a principal names its user. Default `DEFAULT`. Kafka:
    /// `sasl.kerberos.principal.to.local.rules`.
    pub rules: Vec<String>,
}

impl Default for KerberosConfig {
    fn default() -> Self {
        Self {
            keytab: PathBuf::new(),
            principal: None,
            rules: vec!["DEFAULT".to_owned()],
        }
    }
}

#[derive(Debug)]
pub(crate) enum NameRule {
    /// The first component of a principal in the broker's realm.
    Default,
    Pattern(PatternRule),
}

/// `RULE:[components:format](filter)s/pattern/replacement/g/L`
#[derive(Debug)]
pub(crate) struct PatternRule {
    components: usize,
    /// `$0` is the realm, and `$1` the first component.
    format: String,
    filter: Option<Regex>,
    pattern: Option<Regex>,
    replacement: String,
    /// 0 replaces all matches.
    max_replacements: usize,
    case: fn(&str) -> String,
}

impl NameRule {
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        if text == "DEFAULT" {
            return Ok(Self::Default);
        }
        let regex = |pattern: &str| {
            Regex::new(pattern)
                .map_err(|error| format!("the rule `{text}` has an invalid expression: {error}"))
        };
        let syntax = regex(
            r"^RULE:\[([1-9]):([^\]]*)\](?:\((.*?)\))?(?:s/([^/]*)/([^/]*)/(g)?)?/?([LU])?$",
        )?;
        let parts = syntax.captures(text).ok_or_else(|| format!("the rule `{text}` is neither DEFAULT nor like RULE:[1:$1@$0](.*@EXAMPLE.COM)s/@.*//"))?;
        let part = |index| parts.get(index).map(|found| found.as_str());
        // Java reads `$1_a` as group 1, and this library as a group of that whole name.
        let groups = regex(r"\$(\d)")?;
        let braced = |index| {
            groups
                .replace_all(part(index).unwrap_or_default(), |group: &Captures<'_>| {
                    format!("${{{}}}", &group[1])
                })
                .into_owned()
        };
        Ok(Self::Pattern(PatternRule {
            components: part(1).and_then(|digit| digit.parse().ok()).unwrap_or(1),
            format: part(2).unwrap_or_default().to_owned(),
            filter: part(3)
                .map(|filter| regex(&format!("^(?:{filter})$")))
                .transpose()?,
            pattern: part(4).map(regex).transpose()?,
            replacement: braced(5),
            max_replacements: usize::from(part(6).is_none()),
            case: match part(7) {
                Some("L") => str::to_lowercase,
                Some(_) => str::to_uppercase,
                None => str::to_owned,
            },
        }))
    }

    /// Returns the result of the first rule that fits, if that is a simple name.
    pub(crate) fn user_of(rules: &[Self], principal: &str, own_realm: &str) -> Option<String> {
        let (name, realm) = principal
            .split_once('@')
            .filter(|_| !principal.contains('\\'))?;
        let parts = Vec::from_iter([realm].into_iter().chain(name.split('/')));
        let user = rules.iter().find_map(|rule| match rule {
            Self::Default => parts
                .get(1)
                .filter(|_| realm == own_realm)
                .map(ToString::to_string),
            Self::Pattern(rule) => rule.apply(&parts),
        });
        user.filter(|user| !user.is_empty() && !user.contains(['/', '@']))
    }
}

impl PatternRule {
    fn apply(&self, parts: &[&str]) -> Option<String> {
        let mut pieces = self.format.split('$');
        let mut name = pieces
            .next()
            .filter(|_| parts.len() == self.components + 1)?
            .to_owned();
        for piece in pieces {
            let (digit, rest) = piece.split_at_checked(1)?;
            name.extend([*parts.get(digit.parse::<usize>().ok()?)?, rest]);
        }
        self.filter
            .as_ref()
            .is_none_or(|filter| filter.is_match(&name))
            .then(|| match &self.pattern {
                Some(pattern) => {
                    (self.case)(&pattern.replacen(&name, self.max_replacements, &self.replacement))
                }
                None => (self.case)(&name),
            })
    }
}

#[cfg(test)]
mod tests {
    use super::NameRule;

    #[test]
    fn the_first_rule_that_fits_names_the_user() {
        let rules = [
            "RULE:[1:$1@$0](.*@AD)s/@.*///L",
            "RULE:[2:$1](etl-.*)s/etl-(.*)/$1_job/g/U",
            "RULE:[1:$1@$0](.*@RAW)",
            "DEFAULT",
        ];
        let rules = rules.map(|rule| NameRule::parse(rule).unwrap());
        for (principal, user) in [
            ("Web@AD", Some("web")),
            ("etl-a/host@X", Some("A_JOB")),
            ("web/host@OWN", Some("web")),
            ("web@AD2", None),
            ("web@RAW", None),
            ("web\\/x@OWN", None),
        ] {
            assert_eq!(
                NameRule::user_of(&rules, principal, "OWN").as_deref(),
                user,
                "{principal}"
            );
        }
        for wrong in ["default", "RULE:[1:$1]([)", "RULE:[1:$1]s/a/b"] {
            assert!(NameRule::parse(wrong).unwrap_err().contains(wrong));
        }
    }
}
