//! Decides who wants a message when the members of a group subscribe to different topics, or with different filters.

use std::sync::Arc;

use remoting::body::heartbeat::SubscriptionData;
use store::ReadFilter;
use store::record::RecordView;

use crate::access::clients::SubscriptionList;
use crate::access::filter::{ConsumerFilters, Filter, SqlFilter, TagFilter};
use crate::base::limits::LimitExceeded;
use crate::base::message::properties::Known;
use crate::base::names;

/// The members that read one topic, as one pull sees them.
pub(crate) struct Audience {
    /// The filter of the pull. It matches all messages if the pull has preceded its heartbeat.
    requested: Filter,
    /// The last known subscriptions of the member that pulls.
    own: Option<TopicInterest>,
    /// The distinct subscriptions of all members. The list is empty if they agree.
    all: Vec<TopicInterest>,
    /// This number changes whenever a [`MessageDemand`] may change.
    pub(super) version: u64,
}

/// Says who wants a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MessageDemand {
    ThisMember,
    OtherMembers,
    Nobody,
}

/// What one member wants of a topic. For the group's retry topic, it has a filter for each original topic.
pub(super) struct TopicInterest {
    filters: Vec<(Arc<SubscriptionData>, Filter)>,
    is_for_retries: bool,
}

/// The topic whose readers are compared, and their group.
#[derive(Clone, Copy)]
pub(crate) struct GroupTopic<'a> {
    pub(crate) group: &'a str,
    pub(crate) topic: &'a str,
}

impl Audience {
    /// Returns the audience of a group whose members agree.
    pub(crate) fn uniform(requested: Filter, version: u64) -> Audience {
        Audience { requested, own: None, all: Vec::new(), version }
    }

    /// Adds the subscriptions of the member that pulls and of all members, unless they agree about the topic.
    pub(crate) fn with_members(
        self,
        filters: &ConsumerFilters,
        place: GroupTopic<'_>,
        own: Option<&SubscriptionList>,
        members: &[SubscriptionList],
    ) -> Result<Audience, LimitExceeded> {
        let is_for_retries = names::group_of_retry_topic(place.topic) == Some(place.group);
        let mut all: Vec<TopicInterest> = Vec::new();
        for subscriptions in members {
            let interest = TopicInterest::new(filters, place, subscriptions, is_for_retries)?;
            if !interest.filters.is_empty() && !all.iter().any(|known| known.equals(&interest)) {
                all.push(interest);
            }
        }
        if all.len() < 2 {
            return Ok(self);
        }
        let own = own.map(|own| TopicInterest::new(filters, place, own, is_for_retries)).transpose()?;
        Ok(Audience { own: own.filter(|own| !own.filters.is_empty()), all, ..self })
    }

    /// Returns the number of distinct subscriptions.
    pub(super) fn variety(&self) -> usize {
        self.all.len().max(1)
    }

    /// Whether the members agree, and have no filter.
    pub(super) fn wants_all(&self) -> bool {
        self.all.is_empty() && matches!(&self.requested, Filter::Tags(tags) if tags.codes().is_none())
    }

    /// Returns a filter that matches at least the messages that any member wants. Only this filter may move the group's position.
    pub(super) fn union(&self) -> Filter {
        if self.all.is_empty() {
            return self.requested.clone();
        }
        let filters = self.all.iter().flat_map(|interest| &interest.filters).map(|(_, filter)| filter);
        let mut codes = Vec::new();
        for filter in filters.chain([&self.requested]) {
            match filter {
                Filter::Tags(tags) if let Some(own_codes) = tags.codes() => codes.extend_from_slice(own_codes),
                _ => return Filter::Tags(TagFilter::all()),
            }
        }
        Filter::Tags(TagFilter::of_codes(codes))
    }

    pub(super) fn demand(&self, record: &[u8]) -> MessageDemand {
        let Ok(record) = RecordView::parse(record) else { return MessageDemand::Nobody };
        let is_requested = matches(&self.requested, &record);
        if is_requested && self.own.as_ref().is_none_or(|own| own.wants(&record)) {
            MessageDemand::ThisMember
        } else if self.all.iter().any(|interest| interest.wants(&record)) {
            MessageDemand::OtherMembers
        } else if is_requested {
            // The member's filter may be newer than its heartbeat. And ordinary queues deliver such a retry too.
            MessageDemand::ThisMember
        } else {
            MessageDemand::Nobody
        }
    }
}

impl TopicInterest {
    /// Returns what a member wants of a topic, or `None` if it does not subscribe to that topic.
    pub(super) fn in_topic(
        filters: &ConsumerFilters,
        place: GroupTopic<'_>,
        subscriptions: &SubscriptionList,
    ) -> Result<Option<TopicInterest>, LimitExceeded> {
        Ok(Some(TopicInterest::new(filters, place, subscriptions, false)?)
            .filter(|interest| !interest.filters.is_empty()))
    }

    fn new(
        filters: &ConsumerFilters,
        GroupTopic { group, topic }: GroupTopic<'_>,
        subscriptions: &SubscriptionList,
        is_for_retries: bool,
    ) -> Result<TopicInterest, LimitExceeded> {
        let mut interest = TopicInterest { filters: Vec::new(), is_for_retries };
        for subscription in subscriptions.iter().filter(|it| (it.topic == topic) != is_for_retries) {
            let filter = if subscription.is_tag_type() {
                Filter::Tags(TagFilter::of(subscription))
            } else {
                let (kind, text) = (subscription.expression_type.as_deref(), subscription.sub_string.as_deref());
                let expression = filters.for_expression(&subscription.topic, group, kind, text.unwrap_or_default())?;
                Filter::Sql(Arc::new(SqlFilter::new(Some(expression), None)))
            };
            interest.filters.push((subscription.clone(), filter));
        }
        Ok(interest)
    }

    pub(super) fn wants(&self, record: &RecordView<'_>) -> bool {
        let properties = record.properties();
        let topic = properties.get(Known::RetryTopic.name()).filter(|_| self.is_for_retries).unwrap_or(record.topic());
        let tag = properties.get(Known::Tags.name());
        self.filters.iter().any(|(subscription, filter)| {
            // Two tags can have one hash, and a client drops a message whose tag is not its own.
            let tags = &subscription.tags_set;
            let has_tag = tags.is_empty() || !subscription.is_tag_type() || tag.is_some_and(|tag| tags.contains(tag));
            subscription.topic == topic && has_tag && matches(filter, record)
        })
    }

    fn equals(&self, other: &TopicInterest) -> bool {
        self.filters.len() == other.filters.len()
            && self.filters.iter().all(|(own, _)| other.filters.iter().any(|(data, _)| has_same_filter(own, data)))
    }
}

fn has_same_filter(first: &SubscriptionData, second: &SubscriptionData) -> bool {
    first.topic == second.topic && first.is_tag_type() == second.is_tag_type() && first.sub_string == second.sub_string
}

fn matches(filter: &Filter, record: &RecordView<'_>) -> bool {
    filter.without_ext(record) && filter.by_record(record.bytes())
}
