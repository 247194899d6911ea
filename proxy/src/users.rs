//! The users of the proxy's clients, which are fetched from a broker with their ACLs and cached.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use auth::{ACCESS_KEY, Account, Checks, Refusal, SIGNATURE, Signed, Signer, Snapshot, TopicOwner};
use broker::authorization::audit_rejection;
use broker::names;
use config::ProxyConfig;
use grpc::Error;
use grpc::proto::Code;
use grpc::remote::{Cache, LoadError, Remote};
use remoting::client::Sign;
use remoting::{Command, RequestCode, ResponseCode};
use tokio::time::{Instant, sleep_until};

/// Wrong signatures make the proxy fetch a user at most once in this time.
const MIN_REFETCH_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct Users {
    pub(crate) checks: Checks,
    remote: Remote,
    cache: Cache<FetchedUser>,
}

#[derive(Clone)]
struct FetchedUser {
    /// It has only this user.
    snapshot: Arc<Snapshot>,
    requested_at: Instant,
}

impl Users {
    pub(crate) fn new(config: &ProxyConfig, checks: Checks, remote: Remote) -> Users {
        let seconds = |value: i32| Duration::from_secs(value.try_into().unwrap_or(0));
        let cache =
            Cache::new(config.user_cache_max_num.try_into().unwrap_or(1), seconds(config.user_cache_refresh_seconds));
        Users {
            checks,
            remote,
            cache: cache.without_stale_values().with_max_age(seconds(config.user_cache_expired_seconds)),
        }
    }

    /// Returns the account of a client. `verify` checks the protocol's signature.
    pub(crate) async fn authenticate(
        &self,
        client: Client<'_>,
        verify: impl Fn(&Snapshot) -> Result<&Arc<Account>, Refusal>,
    ) -> Result<Arc<Account>, Error> {
        let name = client.user;
        if name.is_empty() {
            return Err(client.deny(&Refusal::NoUser));
        }
        let load = || load(self.remote.clone(), name.to_owned());
        let explain = |error: Error| match error.code {
            Code::Unauthorized => client.deny(&Refusal::UnknownUser(name.to_owned())),
            _ => error,
        };
        let cached = self.cache.get(name, load).await.map_err(explain)?;
        match verify(&cached.snapshot) {
            Err(Refusal::WrongSignature) => {}
            verified => return verified.cloned().map_err(|refusal| client.deny(&refusal)),
        }
        // The client may have a new password, which the cache lacks.
        let refetch = async {
            let rejected_at = Instant::now();
            sleep_until(cached.requested_at + MIN_REFETCH_INTERVAL).await;
            self.cache.get_current(name, |user| user.requested_at >= rejected_at, load).await
        };
        let fetched = Box::pin(refetch).await.map_err(explain)?;
        verify(&fetched.snapshot).cloned().map_err(|refusal| client.deny(&refusal))
    }
}

async fn load(remote: Remote, name: String) -> Result<FetchedUser, LoadError> {
    let requested_at = Instant::now();
    let failed = |cause: String| {
        tracing::warn!(cause, "cannot fetch users from a broker; check innerClientAuthenticationCredentials");
        LoadError::from(Error::new(
            Code::InternalServerError,
            format!("the proxy cannot fetch users from a broker: {cause}"),
        ))
    };
    // The first broker that responds decides, so that a deleted user is not found on another one.
    let body = |response: Command| match ResponseCode(response.code) {
        ResponseCode::USER_NOT_EXIST | ResponseCode::POLICY_NOT_EXIST => Ok(Default::default()),
        _ => Error::check(response).map(|response| response.body).map_err(|error| failed(error.message)),
    };
    let user = remote.ask(None, Command::request(RequestCode::AUTH_GET_USER).field("username", &name), body).await?;
    if user.is_empty() {
        return Err(LoadError::Absent(Error::new(Code::Unauthorized, name)));
    }
    let request = Command::request(RequestCode::AUTH_GET_ACL).field("subject", format!("User:{name}"));
    let acl = remote.ask(None, request, body).await?;
    Ok(FetchedUser { snapshot: Arc::new(Snapshot::of_user(&user, &acl).map_err(failed)?), requested_at })
}

/// Who claims to send a request, and from where.
#[derive(Clone, Copy)]
pub(crate) struct Client<'a> {
    pub(crate) user: &'a str,
    pub(crate) address: IpAddr,
    pub(crate) code: RequestCode,
}

impl Client<'_> {
    /// Writes the audit log. SDKs get one code for failures of authentication and of authorization.
    pub(crate) fn deny(self, refusal: &Refusal) -> Error {
        audit_rejection(self.user, self.address, self.code, refusal);
        Error::new(Code::Unauthorized, refusal.to_string())
    }
}

/// Whose messages a topic holds, as far as its name tells. The name `%RETRY%group_topic` is ambiguous, so it is
/// resolved only for a given `group`.
pub(crate) fn owner_of(topic: &str, group: Option<&str>) -> Option<TopicOwner> {
    let Some(subscription) = topic.strip_prefix(names::RETRY_PREFIX) else {
        return names::is_internal_topic(topic).then_some(TopicOwner::Broker);
    };
    let of_group = || group.and_then(|group| Some((group, subscription.strip_prefix(group)?.strip_prefix('_')?)));
    let (group, topic) = subscription.split_once('+').or_else(of_group)?;
    Some(TopicOwner::Subscription { group: group.into(), topic: topic.into() })
}

/// Signs requests as the proxy's own user. The signature of a forwarded request is replaced.
pub(crate) fn sign_with(signer: Signer) -> Box<Sign> {
    Box::new(move |command| {
        command.fields.retain(|(name, _)| name != ACCESS_KEY && name != SIGNATURE);
        command.fields.push((ACCESS_KEY.to_owned(), signer.access_key().to_owned()));
        let fields = command.fields.iter().map(|(name, value)| (name, value.as_str()));
        let signature = signer.sign(fields, Signed { version: command.version, body: &command.body });
        command.fields.push((SIGNATURE.to_owned(), signature));
    })
}
