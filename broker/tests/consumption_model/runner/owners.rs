//! Owners that join and leave their groups.

use super::Runner;
use crate::model::{ClientId, Event};
use crate::operation::{Departure, Group, Owner};
use crate::violation::Checked;

impl Runner {
    pub(super) async fn join(&mut self, group: Group, owner: Owner) -> Checked {
        let client = self.model.client_id(group, owner);
        self.client.heartbeat(group, client).await?;
        self.joined(group, client);
        Ok(())
    }

    pub(super) fn joined(&mut self, group: Group, client: ClientId) {
        self.known_clients.insert((group, client));
        self.model.members.insert((group, client));
        self.model.follow(group, client, Event::Joined, self.server.now());
    }

    pub(super) async fn leave(&mut self, group: Group, owner: Owner, departure: Departure) -> Checked {
        let client = self.model.client_id(group, owner);
        if !self.model.members.contains(&(group, client)) {
            return Ok(());
        }
        self.client.leave(group, client, departure).await?;
        if self.client.has_session(owner) {
            match departure {
                // A session outlives its connections.
                Departure::Disconnect => return Ok(()),
                Departure::Unregister => self.model.replace_client_id(group, owner),
            }
        }
        self.server.await_departure(group, client).await;
        self.model.members.remove(&(group, client));
        self.model.follow(group, client, Event::Left(departure), self.server.now());
        Ok(())
    }
}
