//! `logferry acls`

mod lockout;

use std::collections::BTreeSet;
use std::net::IpAddr;

use broker_client::manage::{Acl, Operation, PatternType, Permission, ResourceType};
use clap::builder::NonEmptyStringValueParser;
use clap::{ArgGroup, Args, Subcommand};
use serde_json::json;

use super::change::ExecuteFlag;
use super::{Brokers, out};
use crate::failure::{Failure, Outcome};

/// List, add or remove ACLs.
#[derive(Debug, Args)]
#[command(after_help = "`logferry docs security` lists the rights that each command needs.")]
pub(super) struct Acls {
    #[command(flatten)]
    brokers: Brokers,
    /// Print JSON.
    #[arg(long, global = true)]
    json: bool,
    #[command(subcommand)]
    what: Option<AclsSubcommand>,
}

#[derive(Debug, Subcommand)]
enum AclsSubcommand {
    /// List all ACLs (the default), or those that apply to some principals and resources, also by a prefix or `*`.
    List(AclArgs),
    /// Add an ACL for each combination of principal, resource, operation and host.
    Add(AclEdit),
    /// Remove the ACLs that `add` creates with the same arguments.
    Remove(AclEdit),
}

#[derive(Debug, Default, Args)]
struct AclArgs {
    /// `User:NAME`, or `User:*` for everyone; may be repeated.
    #[arg(long, value_parser = principal)]
    principal: Vec<String>,
    /// Topic, or `*` for all; may be repeated.
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    topic: Vec<String>,
    /// Consumer group, or `*` for all; may be repeated.
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    group: Vec<String>,
    /// Transactional id, or `*` for all; may be repeated.
    #[arg(long, value_name = "ID", value_parser = NonEmptyStringValueParser::new())]
    transactional_id: Vec<String>,
    /// The cluster itself.
    #[arg(long)]
    cluster: bool,
}

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("resource").required(true).multiple(true).args(["topic", "group", "transactional_id", "cluster"]))]
struct AclEdit {
    #[command(flatten)]
    scope: AclArgs,
    /// Operations, separated by commas, such as `Read`, `Write`, `Describe`, `DescribeConfigs`, `Alter` or `All`.
    #[arg(long, required = true, requires = "principal", value_delimiter = ',')]
    operation: Vec<Operation>,
    /// Take the names as prefixes.
    #[arg(long)]
    prefixed: bool,
    /// Deny the operations instead of allowing them.
    #[arg(long)]
    deny: bool,
    /// The client's IP address; may be repeated.
    #[arg(long, default_value = "*")]
    host: Vec<String>,
    /// Go ahead although the change may end this user's own right to change ACLs.
    #[arg(long)]
    accept_lockout: bool,
    #[command(flatten)]
    change: ExecuteFlag,
}

fn principal(text: &str) -> Result<String, &'static str> {
    match text.split_once(':') {
        Some((kind, name)) if !kind.is_empty() && !name.is_empty() => Ok(text.to_owned()),
        _ => Err("write User:NAME, or User:* for everyone"),
    }
}

impl Acls {
    pub(super) async fn run(self) -> Outcome {
        match &self.what {
            None => self.list(&AclArgs::default()).await,
            Some(AclsSubcommand::List(scope)) => self.list(scope).await,
            Some(AclsSubcommand::Add(edit)) => self.edit(edit, true).await,
            Some(AclsSubcommand::Remove(edit)) => self.edit(edit, false).await,
        }
    }

    async fn list(&self, scope: &AclArgs) -> Outcome {
        let mut acls = self.brokers.connect().await?.acls().await?;
        acls.retain(|acl| scope.is_subject_to(acl));
        let rows = acls.iter().map(|acl| {
            [
                acl.resource_type.to_string(),
                acl.name.clone(),
                acl.pattern_type.to_string(),
                acl.principal.clone(),
                acl.host.clone(),
                acl.operation.to_string(),
                acl.permission.to_string(),
            ]
        });
        let titles = [
            "RESOURCE",
            "NAME",
            "PATTERN",
            "PRINCIPAL",
            "HOST",
            "OPERATION",
            "PERMISSION",
        ];
        out::json_or(self.json, &json!({"acls": acls}), || {
            out::table(titles, rows)
        })?;
        Ok(None)
    }

    async fn edit(&self, edit: &AclEdit, adds: bool) -> Outcome {
        let named = edit.acls();
        if adds {
            named.iter().try_for_each(refuse_ineffective)?;
        }
        let client = self.brokers.connect().await?;
        let before = client.acls().await?;
        let after = if adds {
            &before | &named
        } else {
            &before - &named
        };
        let changed: Vec<Acl> = before.symmetric_difference(&after).cloned().collect();
        if !adds && let Some(absent) = named.difference(&before).next() {
            let problem = format!("cannot find {}; nothing has changed", in_words(absent));
            return Err(Failure::usage(problem).try_this(
                "see `logferry acls list`; --prefixed, --deny and --host must match too",
            ));
        }
        if !edit.accept_lockout {
            lockout::refuse(&self.brokers.config()?, &before, &after)?;
        }
        match (edit.change.execute && !changed.is_empty(), adds) {
            (true, true) => client.create_acls(&changed).await?,
            (true, false) => client.delete_acls(&changed).await?,
            (false, _) => {}
        }
        let verb = if adds {
            ["add", "added"]
        } else {
            ["remove", "removed"]
        };
        edit.change.report(
            self.json,
            json!({"acls": changed}),
            verb,
            changed.iter().map(in_words),
        )?;
        Ok(None)
    }
}

impl AclArgs {
    fn resources(&self) -> impl Iterator<Item = (ResourceType, &str)> {
        [
            (ResourceType::Topic, &self.topic),
            (ResourceType::Group, &self.group),
            (ResourceType::TransactionalId, &self.transactional_id),
        ]
        .into_iter()
        .flat_map(|(kind, names)| names.iter().map(move |name| (kind, name.as_str())))
        .chain(
            self.cluster
                .then_some((ResourceType::Cluster, Acl::CLUSTER)),
        )
    }

    fn is_subject_to(&self, acl: &Acl) -> bool {
        (self.principal.is_empty()
            || acl.principal == "User:*"
            || self.principal.contains(&acl.principal))
            && (self.resources().next().is_none()
                || self.resources().any(|(kind, name)| acl.covers(kind, name)))
    }
}

impl AclEdit {
    fn acls(&self) -> BTreeSet<Acl> {
        let mut acls = BTreeSet::new();
        for (kind, name) in self.scope.resources() {
            for principal in &self.scope.principal {
                for operation in &self.operation {
                    let mut acl = Acl::allowing(principal, *operation, kind, name);
                    if self.prefixed && kind != ResourceType::Cluster {
                        acl.pattern_type = PatternType::Prefixed;
                    }
                    if self.deny {
                        acl.permission = Permission::Deny;
                    }
                    for host in &self.host {
                        acl.host.clone_from(host);
                        acls.insert(acl.clone());
                    }
                }
            }
        }
        acls
    }
}

/// Refuses an ACL that a broker may store, but that no request would match.
fn refuse_ineffective(acl: &Acl) -> Result<(), Failure> {
    let is_wildcard = acl.name == "*" && acl.pattern_type == PatternType::Literal;
    let has_star = acl.name.ends_with('*')
        || (acl.resource_type == ResourceType::Topic && acl.name.contains('*'));
    let is_miscased = |(kind, _): (&str, _)| kind != "User" && kind.eq_ignore_ascii_case("User");
    let remedy = if acl.host != "*" && acl.host.parse::<IpAddr>().is_err() {
        "give --host one IP address"
    } else if has_star && !is_wildcard {
        "write a prefix without `*` and add --prefixed, or write '*' alone for all names"
    } else if acl.principal.split_once(':').is_some_and(is_miscased) {
        "begin the principal with `User:`"
    } else {
        return Ok(());
    };
    Err(Failure::usage(format!("no request would match {}", in_words(acl))).try_this(remedy))
}

fn in_words(acl: &Acl) -> String {
    let Acl {
        resource_type,
        name,
        principal,
        host,
        operation,
        permission,
        ..
    } = acl;
    let prefix = if acl.pattern_type == PatternType::Prefixed {
        " prefix"
    } else {
        ""
    };
    format!(
        "the ACL: {permission} {principal} from host {host} {operation} on {resource_type}{prefix} {name}"
    )
}
