//! Accounts and their permissions, from a file in the format of RocketMQ's `plain_acl.yml`.
//!
//! The proxy's own access control grants too much: it ignores misspelled entries, and entries that
//! allow less than the default.

use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;
use std::{fs, io};

use hmac::{Hmac, KeyInit, Mac};
use hyper::HeaderMap;
use rocketmq_proxy::v2::Code;
use serde::Deserialize;
use sha1::Sha1;
use spanlog_cli::{Failure, Outcome};

use crate::status::{Refusal, Reply};

tokio::task_local! {
    /// The account of the current request, or `None` if there is no access control.
    pub static ACCOUNT: Option<Arc<Account>>;
}

/// The accounts, by access key.
pub struct Acl(HashMap<String, Arc<Account>>);

/// A set of operations.
#[derive(Clone, Copy, Default, Deserialize)]
#[serde(try_from = "String")]
pub struct Permission(u8);

pub const PUB: Permission = Permission(1);
pub const SUB: Permission = Permission(2);
pub const ANY: Permission = Permission(PUB.0 | SUB.0);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct AclFile {
    accounts: Vec<Account>,
}

/// A user of the broker. Omitted permissions are denied.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct Account {
    pub access_key: String,
    secret_key: String,
    default_topic_perm: Permission,
    default_group_perm: Permission,
    topic_perms: Vec<Rule>,
    group_perms: Vec<Rule>,
}

/// `NAME=PERMISSION`
#[derive(Deserialize)]
#[serde(try_from = "String")]
struct Rule(String, Permission);

impl Acl {
    /// Reads a file. Unknown keys are errors.
    pub fn read(path: &Path) -> Outcome<Self> {
        let acl = fs::read(path).and_then(|bytes| Self::parse(&bytes).map_err(io::Error::other));
        acl.map_err(|error| Failure::file("read the access control list", path, &error))
    }

    fn parse(bytes: &[u8]) -> Result<Self, String> {
        let file: AclFile = serde_yaml::from_slice(bytes).map_err(|error| error.to_string())?;
        let mut accounts = HashMap::new();
        for account in file.accounts {
            if account.access_key.is_empty() || account.secret_key.is_empty() {
                return Err("every account needs an accessKey and a secretKey".into());
            }
            if !account.access_key.bytes().all(|c| c.is_ascii_graphic() && !b"/,".contains(&c)) {
                return Err("an accessKey must be ASCII without spaces, slashes and commas".into());
            }
            if let Some(other) = accounts.insert(account.access_key.clone(), Arc::new(account)) {
                return Err(format!("the accessKey {} occurs twice", other.access_key));
            }
        }
        if accounts.is_empty() { Err("expected an account".into()) } else { Ok(Self(accounts)) }
    }

    /// Returns the account that has signed a request. The header is
    /// `MQv2-HMAC-SHA1 Credential=KEY, SignedHeaders=x-mq-date-time, Signature=HEX`.
    pub fn authenticate(&self, headers: &HeaderMap) -> Option<Arc<Account>> {
        let fields =
            headers.get("authorization")?.to_str().ok()?.strip_prefix("MQv2-HMAC-SHA1 ")?;
        let field = |name| fields.split(',').find_map(|field| field.trim().strip_prefix(name));
        // Some clients append a region and a service to the key.
        let account = self.0.get(field("Credential=")?.split('/').next()?)?;
        let mut mac = Hmac::<Sha1>::new_from_slice(account.secret_key.as_bytes()).ok()?;
        mac.update(headers.get("x-mq-date-time")?.as_bytes());
        mac.verify_slice(&hex::decode(field("Signature=")?).ok()?).ok()?;
        Some(Arc::clone(account))
    }
}

impl Account {
    /// Returns true if one of the `wanted` operations is allowed on a topic.
    pub fn may_use_topic(&self, name: &str, wanted: Permission) -> bool {
        is_allowed(&self.topic_perms, self.default_topic_perm, name, wanted)
    }
}

/// As in RocketMQ, the last rule for a name applies.
fn is_allowed(rules: &[Rule], default: Permission, name: &str, wanted: Permission) -> bool {
    rules.iter().rfind(|rule| rule.0 == name).map_or(default, |rule| rule.1).0 & wanted.0 != 0
}

/// Checks that the current request may use a topic.
pub fn authorize_topic(name: &str, wanted: Permission) -> Reply<()> {
    authorize("topic", name, |account| account.may_use_topic(name, wanted))
}

/// Checks that the current request may consume as a member of a group.
pub fn authorize_group(name: &str) -> Reply<()> {
    authorize("group", name, |account| {
        is_allowed(&account.group_perms, account.default_group_perm, name, SUB)
    })
}

fn authorize(kind: &str, name: &str, is_allowed: impl Fn(&Account) -> bool) -> Reply<()> {
    if !ACCOUNT.with(|account| account.as_deref().is_none_or(is_allowed)) {
        return Err(Refusal::new(Code::Forbidden, format!("no permission for {kind} {name}")));
    }
    Ok(())
}

impl TryFrom<String> for Permission {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        match text.trim() {
            "DENY" => Ok(Self::default()),
            "PUB" => Ok(PUB),
            "SUB" => Ok(SUB),
            "PUB|SUB" | "SUB|PUB" => Ok(ANY),
            _ => Err(format!("expected DENY, PUB, SUB or PUB|SUB, found {text:?}")),
        }
    }
}

impl TryFrom<String> for Rule {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let is_name = |name: &str| spanlog::record::check_topic(name.trim()).is_ok();
        let parts = text.split_once('=').filter(|(name, _)| is_name(name));
        let (name, permission) =
            parts.ok_or(format!("expected NAME=PERMISSION, found {text:?}"))?;
        Ok(Self(name.trim().to_owned(), permission.to_owned().try_into()?))
    }
}
