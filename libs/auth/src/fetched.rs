//! Checks for a proxy, which has no directory and fetches single users from a broker.

use std::collections::BTreeMap;
use std::net::IpAddr;

use crate::codes::ResourceKind;
use crate::ownership::{self, TopicOwner};
use crate::refusal::Refusal;
use crate::rights::Need;
use crate::snapshot::{Account, Snapshot};
use crate::wire::{self, AclInfo, UserInfo, read_json};

impl Snapshot {
    /// Reads one user from the bodies of the responses to AUTH_GET_USER and AUTH_GET_ACL. The second is empty for a
    /// user without policies.
    ///
    /// # Errors
    /// A body is malformed, or the broker has withheld the password.
    pub fn of_user(user: &[u8], acl: &[u8]) -> Result<Snapshot, String> {
        let user = read_json::<UserInfo>(user)?.into_user();
        let user = user.ok_or("the response has no password, which only super users get")?;
        let name = user.username.clone();
        let mut policies = BTreeMap::new();
        if !acl.is_empty()
            && let Some(infos) = read_json::<AclInfo>(acl)?.policies.filter(|infos| !infos.is_empty())
        {
            policies.insert(name.clone(), wire::policies(infos)?);
        }
        Ok(Snapshot::new([(name, user)].into(), policies))
    }
}

impl Account {
    /// As [`Directory::authorize`](crate::Directory::authorize), with the owners of topics from `owner_of`.
    ///
    /// # Errors
    /// The first need that is not allowed.
    pub fn authorize_with_owners<'a>(
        &self,
        address: IpAddr,
        needs: impl IntoIterator<Item = Need<'a>>,
        owner_of: impl Fn(&str) -> Option<TopicOwner>,
    ) -> Result<(), Refusal> {
        if self.is_super() {
            return Ok(());
        }
        needs.into_iter().try_for_each(|need| match need.kind {
            ResourceKind::Topic => ownership::authorize_topic(self, address, need, need.name.and_then(&owner_of)),
            _ => self.authorize(address, [need]),
        })
    }
}
