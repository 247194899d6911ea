//! The sender of a request.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use auth::{Account, Action, Level, Need, ResourceKind, Snapshot};
use remoting::header::IGNORE_ALLOWLIST;
use remoting::{Origin, Request, RequestCode, ResponseCode};

use super::{Rejection, allowlist, audit};
use crate::access::replica_logins::REPLICA_REQUESTS;
use crate::access::users::Users;
use crate::base::message::refusal::Refusal;

/// The user and the address of a request. Every check uses the current users and policies, so it can be kept.
#[derive(Clone)]
pub struct Principal {
    pub(crate) address: IpAddr,
    pub(super) code: RequestCode,
    login: Login,
}

#[derive(Clone)]
enum Login {
    /// The request needs no authentication.
    Unchecked,
    /// `account` is the user as it was when the signature was verified.
    Authenticated {
        users: Arc<Users>,
        account: Arc<Account>,
        level: Level,
    },
    Failed(Box<FailedLogin>),
}

#[derive(Clone)]
struct FailedLogin {
    user: String,
    reason: auth::Refusal,
}

impl Users {
    /// Authenticates a request that claims to come from `user`. `verify` checks the protocol's signature; if it fails,
    /// so does every check of the principal.
    ///
    /// `code` names the operation in the allowlists and the audit log. `address` is that of the socket, because anybody
    /// can send a PROXY header.
    pub(crate) fn authenticate(
        self: &Arc<Self>,
        level: Level,
        user: &str,
        address: IpAddr,
        code: RequestCode,
        verify: impl FnOnce(&Snapshot) -> Result<&Arc<Account>, auth::Refusal>,
    ) -> Principal {
        let principal = self.log_in(level, user, address, code, verify);
        if self.is_exempt(&principal) { principal.exempted() } else { principal }
    }

    /// As [`Users::authenticate`], for a remoting request. A super user may forward it for a client.
    pub(crate) fn authenticate_request(
        self: &Arc<Self>,
        user: &str,
        address: IpAddr,
        request: &Request<'_>,
        verify: impl FnOnce(&Snapshot) -> Result<&Arc<Account>, auth::Refusal>,
    ) -> Principal {
        let principal =
            self.log_in(self.checks.of_code(request.code), user, address, RequestCode(request.code), verify);
        if REPLICA_REQUESTS.contains(&principal.code) && principal.is_super() && Origin::of(request).is_none() {
            self.replica_logins.record(address, request);
        }
        let principal = principal.or_origin(request);
        // The console acts for people at other addresses.
        if self.is_exempt(&principal) && request.fields.get(IGNORE_ALLOWLIST).is_none() {
            principal.exempted()
        } else {
            principal
        }
    }

    /// Whether an IP allowlist of ACL 1.0 admits a request that might be rejected otherwise.
    fn is_exempt(&self, principal: &Principal) -> bool {
        let user = match &principal.login {
            Login::Authenticated { account, .. } if !account.is_super() => account.name(),
            Login::Failed(failed) => &failed.user,
            Login::Authenticated { .. } | Login::Unchecked => return false,
        };
        self.directory
            .as_ref()
            .is_some_and(|directory| allowlist::exempts(directory, user, principal.address, principal.code))
    }

    fn log_in(
        self: &Arc<Self>,
        level: Level,
        user: &str,
        address: IpAddr,
        code: RequestCode,
        verify: impl FnOnce(&Snapshot) -> Result<&Arc<Account>, auth::Refusal>,
    ) -> Principal {
        if level == Level::Open {
            return Principal { address, code, login: Login::Unchecked };
        }
        let directory = self.directory.as_ref().ok_or(auth::Refusal::NoUser);
        let login = match directory.and_then(|directory| verify(&directory.current()).cloned()) {
            Ok(account) => {
                account.record_login(address);
                Login::Authenticated { users: self.clone(), account, level }
            }
            Err(reason) => Login::Failed(Box::new(FailedLogin { user: user.to_owned(), reason })),
        };
        Principal { address, code, login }
    }
}

impl Principal {
    /// A caller that may do everything, such as the broker itself.
    pub fn unchecked() -> Principal {
        Principal { address: Ipv4Addr::UNSPECIFIED.into(), code: RequestCode(0), login: Login::Unchecked }
    }

    fn exempted(self) -> Principal {
        Principal { login: Login::Unchecked, ..self }
    }

    /// The client for which a super user has forwarded a request; otherwise this principal.
    #[inline]
    pub(crate) fn or_origin(self, request: &Request<'_>) -> Principal {
        let Login::Authenticated { users, account, level } = &self.login else { return self };
        let Some(Origin { user, address, proof }) = account.is_super().then(|| Origin::of(request)).flatten() else {
            return self;
        };
        let Some(user) = user else { return Principal { address, ..self } };
        users.log_in(*level, &user, address, self.code, |current| match proof {
            Some(proof) => current.authenticate_text(&user, &proof.signature, &proof.text),
            None => current.enabled_account(&user),
        })
    }

    /// Without authentication, returns the client that a request names. The caller must trust the sender's address.
    pub(crate) fn unchecked_origin(&self, request: &Request<'_>) -> Option<Principal> {
        let origin = Origin::of(request).filter(|_| self.is_unchecked())?;
        Some(Principal { address: origin.address, code: self.code, login: Login::Unchecked })
    }

    /// Checks that the sender may still consume a topic in a group. A rejection goes to the audit log.
    ///
    /// # Errors
    /// The user was deleted or disabled, has another password, or lacks a permission.
    pub(crate) fn authorize_consume(&self, topic: &str, group: &str) -> Result<(), Refusal> {
        self.authorize_member(group, [topic])
    }

    /// As [`Principal::authorize_consume`], for any number of topics.
    pub(crate) fn authorize_member<'a>(
        &self,
        group: &'a str,
        topics: impl IntoIterator<Item = &'a str>,
    ) -> Result<(), Refusal> {
        let sub = |kind, name| Need { kind, name: Some(name), actions: &[Action::Sub] };
        let topics = topics.into_iter().map(|topic| sub(ResourceKind::Topic, topic));
        self.authorize([sub(ResourceKind::Group, group)].into_iter().chain(topics)).map_err(|refusal| {
            self.audit_rejection(&refusal);
            Refusal::new(ResponseCode::NO_PERMISSION, refusal.to_string())
        })
    }

    /// As [`Principal::authorize`]. A rejection goes to the audit log.
    pub(crate) fn require<'a>(&self, needs: impl IntoIterator<Item = Need<'a>>) -> Result<(), Rejection> {
        self.authorize(needs).inspect_err(|refusal| self.audit_rejection(refusal)).map_err(Rejection::Denied)
    }

    /// Checks that the login is still valid, and that the user has these permissions.
    pub(crate) fn authorize<'a>(&self, needs: impl IntoIterator<Item = Need<'a>>) -> Result<(), auth::Refusal> {
        let (users, account, level) = match &self.login {
            Login::Unchecked => return Ok(()),
            Login::Authenticated { users, account, level } => (users, account, *level),
            Login::Failed(failed) => return Err(failed.reason.clone()),
        };
        let directory = users.directory.as_ref().ok_or(auth::Refusal::NoUser)?;
        let current = directory.current();
        let account = current.revalidate(account)?;
        if level == Level::Permissions { directory.authorize(account, self.address, needs) } else { Ok(()) }
    }

    /// Whether the sender may take one of the actions on at least one resource of a kind.
    pub(crate) fn may_access_some(&self, kind: ResourceKind, actions: &[Action]) -> bool {
        match &self.login {
            Login::Authenticated { account, level: Level::Permissions, .. } => {
                account.may_access_some(self.address, kind, actions)
            }
            _ => !self.has_failed(),
        }
    }

    /// The authenticated user.
    pub(crate) fn user(&self) -> Option<&str> {
        self.account().map(|account| account.name())
    }

    /// The authenticated user, with the password of this login.
    pub(crate) fn account(&self) -> Option<&Arc<Account>> {
        match &self.login {
            Login::Authenticated { account, .. } => Some(account),
            Login::Unchecked | Login::Failed(_) => None,
        }
    }

    fn is_super(&self) -> bool {
        matches!(&self.login, Login::Authenticated { account, .. } if account.is_super())
    }

    /// Whether the sender can be another broker. Brokers sign as a super user, and a sender without a login can be anybody.
    pub(crate) fn may_be_broker(&self) -> bool {
        self.is_unchecked() || self.is_super()
    }

    pub(crate) fn is_unchecked(&self) -> bool {
        matches!(self.login, Login::Unchecked)
    }

    pub(crate) fn has_failed(&self) -> bool {
        matches!(self.login, Login::Failed(_))
    }

    /// Whether policies applied to the request when it was authenticated.
    pub(crate) fn is_restricted(&self) -> bool {
        let Login::Authenticated { account, level, .. } = &self.login else { return false };
        !account.is_super() && *level == Level::Permissions
    }

    #[cold]
    pub(super) fn audit_rejection(&self, refusal: &auth::Refusal) {
        let user = match &self.login {
            Login::Failed(failed) => &failed.user,
            _ => self.user().unwrap_or_default(),
        };
        audit::rejection(user, self.address, self.code, refusal);
    }
}
