//! Completes the policies of an account, so that they allow what RocketMQ 4.9 allows.

use config::system_names::TRACE_TOPIC;

use crate::codes::{Action, Decision, PolicyType, ResourceKind};
use crate::policy::{Entry, Environment, Policies, Policy, Resource};

/// Adds what the rules of a normal account imply:
///
/// - The account may send traces, unless a rule names the trace topic.
/// - `SUB` includes `Get`, for consumer lag. `PUB` does not, because `Get` also finds messages by key.
/// - A rule replaces the default permission of its topic or group, and does not add to it.
pub(super) fn with_implied(policies: &[Policy]) -> Policies {
    let [mut custom, mut default] = [PolicyType::Custom, PolicyType::Default].map(|policy_type| {
        let policy = policies.iter().find(|policy| policy.policy_type == policy_type);
        policy.map(|policy| policy.entries.clone()).unwrap_or_default()
    });
    let entry = |resource, action, decision| Entry {
        actions: vec![action],
        decision,
        environment: Environment::default(),
        resource,
    };
    let is_narrower = |rule: &&Entry| {
        let kind = rule.resource.resource_type;
        let is_lacking =
            |action: &Action| !rule.actions.contains(action) && (kind, *action) != (ResourceKind::Group, Action::Pub);
        let mut wider =
            default.iter().filter(|wide| wide.resource.resource_type == kind && wide.decision == Decision::Allow);
        rule.decision == Decision::Allow && wider.any(|wide| wide.actions.iter().any(is_lacking))
    };
    let denials: Vec<_> = custom
        .iter()
        .filter(is_narrower)
        .map(|rule| entry(rule.resource.clone(), Action::All, Decision::Deny))
        .collect();
    default.extend(denials);
    for rule in custom.iter_mut().chain(&mut default).filter(|rule| rule.actions.contains(&Action::Sub)) {
        rule.actions.push(Action::Get);
    }
    let traces = Resource::literal(ResourceKind::Topic, TRACE_TOPIC);
    if custom.iter().all(|rule| rule.resource != traces) {
        custom.push(entry(traces, Action::Pub, Decision::Allow));
    }
    let policies = [(PolicyType::Custom, custom), (PolicyType::Default, default)].into_iter();
    policies
        .filter(|(_, entries)| !entries.is_empty())
        .map(|(policy_type, entries)| Policy { entries, policy_type })
        .collect()
}

/// Whether two lists of policies have the same rules, in any order.
pub(super) fn have_same_rules(left: &[Policy], right: &[Policy]) -> bool {
    let includes = |policies: &[Policy], other: &[Policy]| {
        other.iter().all(|wanted| {
            let policy = policies.iter().find(|policy| policy.policy_type == wanted.policy_type);
            let entries = policy.map_or(&[][..], |policy| &policy.entries);
            entries == wanted.entries || wanted.entries.iter().all(|entry| entries.contains(entry))
        })
    };
    includes(left, right) && includes(right, left)
}
