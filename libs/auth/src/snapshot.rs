//! All users and policies at one moment.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::Bound;
use std::sync::{Arc, OnceLock};

use crate::codes::{Action, ResourceKind, UserStatus, UserType};
use crate::files::Change;
use crate::old_password::{OldPasswordStatus, PasswordUsage};
use crate::policy::{Policies, Policy};
use crate::refusal::Refusal;
use crate::rights::{Need, Rights};
use crate::signature::{FieldValue, Key, Signed};
use crate::user::User;

/// No gRPC call can have this date, so its signature is of no use to an eavesdropper.
const LOGIN_PROOF_CONTENT: &str = "login\n";

/// All users and policies at one moment. It never changes; a change makes a new one.
#[derive(Clone, Debug, Default)]
pub struct Snapshot {
    accounts: BTreeMap<String, Arc<Account>>,
    /// By the user's name. Java's files may have policies of users that do not exist.
    policies: BTreeMap<String, Arc<Policies>>,
    /// The names of deleted users that startup must not import again.
    tombstones: BTreeSet<String>,
}

/// A user with one password, prepared for checks.
#[derive(Debug)]
pub struct Account {
    user: User,
    key: Key,
    rights: Rights,
    /// The same user with the old password in place of the present one.
    with_old_password: Option<Arc<Account>>,
    /// Only an account with an old password has it.
    usage: Option<Arc<PasswordUsage>>,
    login_proof: OnceLock<String>,
}

impl Snapshot {
    pub(crate) fn new(users: BTreeMap<String, User>, policies: BTreeMap<String, Policies>) -> Snapshot {
        let policies: BTreeMap<_, _> =
            policies.into_iter().map(|(name, policies)| (name, Arc::new(policies))).collect();
        let account = |(name, user)| {
            let account = Account::new(user, policies.get(&name).map_or(&[], |policies| policies.as_slice()), None);
            (name, Arc::new(account))
        };
        Snapshot { accounts: users.into_iter().map(account).collect(), policies, tombstones: BTreeSet::new() }
    }

    /// Finds the sender of a request and checks the signature.
    ///
    /// `access_key` and `signature` are the values of the fields of these names; empty if there are none.
    ///
    /// # Errors
    /// The refusal to answer with.
    pub fn authenticate<F, K, V>(
        &self,
        access_key: &str,
        signature: &str,
        fields: impl Fn() -> F,
        signed: Signed<'_>,
    ) -> Result<&Arc<Account>, Refusal>
    where
        F: Iterator<Item = (K, V)>,
        K: AsRef<str>,
        V: FieldValue,
    {
        self.verified_account(access_key, |key| key.verifies(signature, fields(), signed))
    }

    /// Finds the sender of a gRPC call, whose `signature` is the HMAC-SHA1 of `content` in hexadecimal.
    ///
    /// # Errors
    /// The user is unknown or disabled, or the signature is wrong.
    pub fn authenticate_text(&self, user: &str, signature: &str, content: &str) -> Result<&Arc<Account>, Refusal> {
        self.verified_account(user, |key| key.verifies_text(signature, content))
    }

    fn verified_account(&self, name: &str, verifies: impl Fn(&Key) -> bool) -> Result<&Arc<Account>, Refusal> {
        if name.is_empty() {
            return Err(Refusal::NoUser);
        }
        let account = self.enabled_account(name)?;
        if verifies(&account.key) {
            return Ok(account);
        }
        account.with_valid_old_password().filter(|old| verifies(&old.key)).ok_or(Refusal::WrongSignature)
    }

    /// The present state of an account that was authenticated earlier.
    ///
    /// # Errors
    /// The user was deleted or disabled, or no longer has the password of that login.
    pub fn revalidate(&self, earlier: &Account) -> Result<&Arc<Account>, Refusal> {
        let account = self.enabled_account(earlier.name())?;
        let has_password = |account: &Arc<Account>| account.user.password == earlier.user.password;
        let is_valid = has_password(account) || account.with_valid_old_password().is_some_and(has_password);
        if is_valid { Ok(account) } else { Err(Refusal::WrongSignature) }
    }

    /// Finds a user for whom another server vouches.
    ///
    /// # Errors
    /// The user is unknown or disabled.
    pub fn enabled_account(&self, name: &str) -> Result<&Arc<Account>, Refusal> {
        let account = self.accounts.get(name).ok_or_else(|| Refusal::UnknownUser(name.to_owned()))?;
        if account.is_enabled() { Ok(account) } else { Err(Refusal::DisabledUser(name.to_owned())) }
    }

    /// Finds a user who may log in.
    pub fn account(&self, name: &str) -> Option<&Arc<Account>> {
        self.accounts.get(name).filter(|account| account.is_enabled())
    }

    /// Finds a user by name.
    pub fn user(&self, name: &str) -> Option<&User> {
        self.accounts.get(name).map(|account| &account.user)
    }

    /// Returns what this process knows about a user's old password, while that is valid.
    pub(crate) fn old_password_status(&self, name: &str) -> Option<OldPasswordStatus> {
        let account = self.accounts.get(name)?;
        Some(account.with_old_password.as_ref()?.usage.as_ref()?.status(account.user.valid_old_password()?))
    }

    /// All users, in the order of their names.
    pub fn users(&self) -> impl Iterator<Item = &User> {
        self.accounts.values().map(|account| &account.user)
    }

    /// The policies of a user.
    pub(crate) fn policies_of(&self, user: &str) -> Option<&Policies> {
        self.policies.get(user).map(|policies| &**policies)
    }

    /// Returns the policies of a user with the words that `getAcl` shows. The stored form has numbers.
    pub fn describe_policies(&self, user: &str) -> Option<impl serde::Serialize + use<>> {
        crate::wire::AclInfo::new(user, self.policies_of(user)?).policies
    }

    /// All policies by the names of their users, in the order of these.
    pub(crate) fn policies(&self) -> impl Iterator<Item = (&str, &Policies)> {
        self.policies.iter().map(|(name, policies)| (&**name, &**policies))
    }

    pub(crate) fn has_tombstone(&self, name: &str) -> bool {
        self.tombstones.contains(name)
    }

    /// The names that have a user, policies or a tombstone, in order, behind `after`.
    pub(crate) fn names_after<'a>(&'a self, after: Option<&'a str>) -> impl Iterator<Item = &'a str> {
        let first_after = |after: Option<&'a str>| {
            let range = (after.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded);
            let firsts = [
                self.accounts.range::<str, _>(range).next().map(|(name, _)| name),
                self.policies.range::<str, _>(range).next().map(|(name, _)| name),
                self.tombstones.range::<str, _>(range).next(),
            ];
            firsts.into_iter().flatten().min().map(String::as_str)
        };
        std::iter::successors(first_after(after), move |name| first_after(Some(name)))
    }

    /// Whether a change would have no effect.
    pub(crate) fn has(&self, change: &Change) -> bool {
        match change {
            Change::User(name, user) => self.user(name) == user.as_ref(),
            Change::Policies(name, policies) => self.policies_of(name) == policies.as_ref(),
            Change::Tombstone(name, exists) => self.has_tombstone(name) == *exists,
        }
    }

    pub(crate) fn apply(&mut self, change: Change) {
        match change {
            Change::User(name, user) => self.set_user(&name, user),
            Change::Policies(name, policies) => self.set_policies(&name, policies),
            Change::Tombstone(name, true) => _ = self.tombstones.insert(name),
            Change::Tombstone(name, false) => _ = self.tombstones.remove(&name),
        }
    }

    /// Replaces a user and its policies with those of `source`.
    pub(crate) fn copy_user(&mut self, name: &str, source: &Snapshot) {
        self.set_policies(name, source.policies_of(name).cloned());
        self.set_user(name, source.user(name).cloned());
    }

    fn set_user(&mut self, name: &str, user: Option<User>) {
        match user {
            Some(user) => {
                let policies = self.policies_of(name).map_or(&[][..], Vec::as_slice);
                let account = Account::new(user, policies, self.accounts.get(name).map(Arc::as_ref));
                self.accounts.insert(name.to_owned(), Arc::new(account));
            }
            None => {
                self.accounts.remove(name);
            }
        }
    }

    fn set_policies(&mut self, name: &str, policies: Option<Policies>) {
        match policies {
            Some(policies) => self.policies.insert(name.to_owned(), Arc::new(policies)),
            None => self.policies.remove(name),
        };
        let user = self.user(name).cloned();
        self.set_user(name, user);
    }
}

impl Account {
    /// `earlier` is the account that this one replaces.
    fn new(user: User, policies: &[Policy], earlier: Option<&Account>) -> Account {
        let with_old_password = user.valid_old_password().map(|old| {
            let same =
                earlier.and_then(|it| it.with_old_password.as_ref()).filter(|it| it.user.password == old.password);
            let usage = same.and_then(|it| it.usage.clone()).unwrap_or_else(|| Arc::new(PasswordUsage::new()));
            let user = User { password: old.password.clone(), old_password: None, ..user.clone() };
            Arc::new(Account { usage: Some(usage), ..Account::new(user, policies, None) })
        });
        let key = Key::new(&user.password);
        Account {
            key,
            rights: Rights::new(policies),
            user,
            with_old_password,
            usage: None,
            login_proof: OnceLock::new(),
        }
    }

    fn with_valid_old_password(&self) -> Option<&Arc<Account>> {
        self.with_old_password.as_ref().filter(|_| self.user.valid_old_password().is_some())
    }

    /// Records that a client at this address has signed a request, if it has used an old password.
    #[inline]
    pub fn record_login(&self, address: IpAddr) {
        if let Some(usage) = &self.usage {
            usage.record(address);
        }
    }

    /// Returns a text and its signature, by which [`Snapshot::authenticate_text`] finds the password of this login.
    pub fn login_proof(&self) -> (&str, &str) {
        (LOGIN_PROOF_CONTENT, self.login_proof.get_or_init(|| self.key.sign_text(LOGIN_PROOF_CONTENT)))
    }

    fn is_enabled(&self) -> bool {
        self.user.user_status == UserStatus::Enable
    }

    pub(crate) fn rights(&self) -> &Rights {
        &self.rights
    }

    /// The user's name.
    pub fn name(&self) -> &str {
        &self.user.username
    }

    /// Whether the user may do everything.
    pub fn is_super(&self) -> bool {
        self.user.user_type == UserType::Super
    }

    /// Checks whether the user may send a request with these needs from an address.
    ///
    /// The address is that of the socket: a PROXY header counts only if its sender is a load balancer of the operator.
    ///
    /// # Errors
    /// The refusal to answer with.
    pub fn authorize<'a>(&self, address: IpAddr, needs: impl IntoIterator<Item = Need<'a>>) -> Result<(), Refusal> {
        if self.is_super() { Ok(()) } else { self.rights.check(self.name(), address, needs) }
    }

    /// Whether the user may take one of the actions on at least one resource of a kind.
    pub fn may_access_some(&self, address: IpAddr, kind: ResourceKind, actions: &[Action]) -> bool {
        self.is_super() || self.rights.allows_some(address, kind, actions)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::signature::ACCESS_KEY;
    use crate::user::Password;

    const BODY: Signed<'static> = Signed { version: 513, body: b"body" };

    #[test]
    fn refusals_come_in_javas_order() {
        let mut users: BTreeMap<_, _> =
            ["bob", "eve"].map(|name| (name.to_owned(), User::new(name, Password::new(name), UserType::Normal))).into();
        users.get_mut("eve").unwrap().user_status = UserStatus::Disable;
        let snapshot = Snapshot::new(users, BTreeMap::new());
        let refused = |name: &str, signature: &str| {
            let result = snapshot.authenticate(name, signature, || [(ACCESS_KEY, name)].into_iter(), BODY);
            result.map(|_| ()).unwrap_err().to_string()
        };
        assert_eq!(refused("", ""), "username cannot be null.");
        assert_eq!(refused("nobody", ""), "User:nobody is not found.");
        assert_eq!(refused("eve", ""), "User:eve is disabled.");
        assert_eq!(refused("bob", ""), "check signature failed.");
        let signature = Key::new(&Password::new("bob")).sign([(ACCESS_KEY, "bob")].into_iter(), BODY);
        let bob = snapshot.authenticate("bob", &signature, || [(ACCESS_KEY, "bob")].into_iter(), BODY).unwrap();
        let need = Need { kind: crate::ResourceKind::Topic, name: Some("T"), actions: &[crate::Action::Pub] };
        assert!(bob.authorize("127.0.0.1".parse().unwrap(), [need]).is_err());
    }
}
