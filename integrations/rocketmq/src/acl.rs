//! Accounts and their permissions, from a file in the format of RocketMQ's `plain_acl.yml`.
//!
//! The proxy's own access control grants too much: it ignores misspelled entries, and entries that
//! allow less than the default.

use std::collections::HashMap;
use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use hmac::{Hmac, KeyInit, Mac};
use parking_lot::RwLock;
use rocketmq_proxy::v2::Code;
use serde::Deserialize;
use sha1::Sha1;
use spanlog_args::failure::{Failure, Outcome};

use crate::catalog::RETRY_PREFIX;
use crate::status::{Refusal, Reply};

tokio::task_local! {
    /// The account of the current request, or `None` if there is no access control.
    pub static ACCOUNT: Option<Arc<Account>>;
}

/// The accounts of a file.
pub struct Acl {
    path: PathBuf,
    accounts: RwLock<Accounts>,
}

/// Accounts by access key.
type Accounts = HashMap<String, Arc<Account>>;

/// A set of operations.
#[derive(Clone, Copy, Default, PartialEq, Deserialize)]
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
    /// Whether the account may do everything, including the changes of `mqadmin`.
    admin: bool,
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
        let acl = Self { path: path.to_owned(), accounts: RwLock::default() };
        acl.reload().map(|()| acl)
    }

    /// Reads the file again. Later requests need its keys, also those of old connections.
    pub fn reload(&self) -> Outcome<()> {
        let parse = |bytes: Vec<u8>| Self::parse(&bytes).map_err(io::Error::other);
        let failure = |error| Failure::file("read the access control list", &self.path, &error);
        let accounts = fs::read(&self.path).and_then(parse).map_err(failure)?;
        *self.accounts.write() = accounts;
        Ok(())
    }

    fn parse(bytes: &[u8]) -> Result<Accounts, String> {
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
        if accounts.is_empty() { Err("expected an account".into()) } else { Ok(accounts) }
    }

    pub fn has_account(&self, access_key: &str) -> bool {
        self.accounts.read().contains_key(access_key)
    }

    /// Returns the account of an access key, if `signature` is its HMAC-SHA1 of the `signed` parts.
    pub fn authenticate(
        &self,
        access_key: &str,
        signed: &[&[u8]],
        signature: &[u8],
    ) -> Option<Arc<Account>> {
        let account = Arc::clone(self.accounts.read().get(access_key)?);
        let mut mac = Hmac::<Sha1>::new_from_slice(account.secret_key.as_bytes()).ok()?;
        signed.iter().for_each(|part| mac.update(part));
        mac.verify_slice(signature).ok()?;
        Some(account)
    }
}

impl Account {
    /// Returns true if one of the `wanted` operations is allowed on a topic. A retry topic belongs
    /// to its group.
    pub fn may_use_topic(&self, name: &str, wanted: Permission) -> bool {
        if let Some(group) = name.strip_prefix(RETRY_PREFIX) {
            return self.may_use_group(group);
        }
        self.admin || is_allowed(&self.topic_perms, self.default_topic_perm, name, wanted)
    }

    fn may_use_group(&self, name: &str) -> bool {
        self.admin || is_allowed(&self.group_perms, self.default_group_perm, name, SUB)
    }
}

/// As in RocketMQ, the last rule for a name applies.
fn is_allowed(rules: &[Rule], default: Permission, name: &str, wanted: Permission) -> bool {
    rules.iter().rfind(|rule| rule.0 == name).map_or(default, |rule| rule.1).0 & wanted.0 != 0
}

/// Checks that the current request may use a topic.
pub fn authorize_topic(name: &str, wanted: Permission) -> Reply<()> {
    authorize(format_args!("topic {name}"), |account| account.may_use_topic(name, wanted))
}

/// Checks that the current request may consume as a member of a group.
pub fn authorize_group(name: &str) -> Reply<()> {
    authorize(format_args!("group {name}"), |account| account.may_use_group(name))
}

/// Checks that the current request comes from an administrator.
pub fn authorize_admin() -> Reply<()> {
    authorize("the administration of the broker", |account| account.admin)
}

fn authorize(what: impl Display, is_allowed: impl Fn(&Account) -> bool) -> Reply<()> {
    if !ACCOUNT.with(|account| account.as_deref().is_none_or(is_allowed)) {
        return Err(Refusal::new(Code::Forbidden, format!("no permission for {what}")));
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
