//! Connected clients.

use std::collections::BTreeMap;

use config::member_groups::parent_of;
use program::metrics::Series;
use remoting::body::heartbeat::ConsumeType;

use crate::access::clients::Member;
use crate::base::names;
use crate::reports::metrics::client_version;
use crate::reports::metrics::scrape::{Scrape, flag};

pub(in crate::reports::metrics) fn producers(scrape: &Scrape, series: &mut Series<'_>) {
    let mut counts = BTreeMap::<_, u64>::new();
    for member in scrape.parts().clients.producers.all().values().flatten() {
        let client = &member.client;
        *counts.entry((client.language.name(), client.version, client.conn.protocol())).or_default() += 1;
    }
    for ((language, version, protocol), count) in counts {
        series.add(&[&language.to_ascii_lowercase(), &client_version::name(version), protocol.name()], count);
    }
}

pub(in crate::reports::metrics) fn consumers(scrape: &Scrape, series: &mut Series<'_>) {
    let mut counts = BTreeMap::<_, u64>::new();
    let table = &scrape.parts().clients.consumers;
    let groups = table.names().into_iter().filter(|group| parent_of(group).is_none());
    for (group, membership) in groups.filter_map(|group| Some((group.clone(), table.membership(&group)?))) {
        let mode = match membership.consume_type {
            Some(ConsumeType::Actively) => "pull",
            Some(ConsumeType::Pop) => "pop",
            _ => "push",
        };
        for (Member { client, .. }, _) in table.distinct_members(&group) {
            let key = (group.clone(), client.language.name(), client.version, mode, client.conn.protocol());
            *counts.entry(key).or_default() += 1;
        }
    }
    for ((group, language, version, mode, protocol), count) in counts {
        let (language, version) = (language.to_ascii_lowercase(), client_version::name(version));
        let is_system = flag(names::is_system_group(&group));
        series.add(&[&group, &language, &version, mode, protocol.name(), is_system], count);
    }
}
