//! Users, their policies, and recently denied requests. Each broker has its own, so the lists say where they differ.

mod edit;

use std::collections::BTreeMap;
use std::time::Duration;

use admin::access::{Acl, Operation, Permissions, PolicyEntry, User};
use admin::{Broker, PerBroker, Replicas, Target};
use maud::{Html, html};
use remoting::ResponseCode;
use remoting::body::diagnostics::Denial;

use super::clients::ago;
use super::cluster::Cluster;
use super::messages::list::excerpt;
use crate::request::Request;
use crate::response::{Failure, Response};
use crate::routes::Route;
use crate::ui::{self, Column, Icon, Page, Table, Tabs, Tone, Url, format};

pub(crate) const ROUTES: &[Route] = &[
    Route::page("/access", |request| Box::pin(page(request))),
    Route::action("/access/create-user", |request| Box::pin(edit::create_user(request))),
    Route::destructive(
        "/access/delete-user",
        |request| Box::pin(edit::preview_delete_user(request)),
        |request| Box::pin(edit::delete_user(request)),
    ),
    Route::destructive(
        "/access/set-rule",
        |request| Box::pin(edit::preview_set_rule(request)),
        |request| Box::pin(edit::set_rule(request)),
    ),
    Route::destructive(
        "/access/delete-rule",
        |request| Box::pin(edit::preview_delete_rule(request)),
        |request| Box::pin(edit::delete_rule(request)),
    ),
];

async fn page(request: &Request) -> Result<Response, Failure> {
    let (admin, cluster) = (request.admin(), Cluster::chosen(request).await?);
    let tabs = Tabs::new(request, url(&cluster.name), TABS);
    let masters = cluster.masters.clone();
    let permissions = request.permissions(&[Operation::ManageUsers]).await;
    let may_edit = permissions.allows(Operation::ManageUsers);
    let content = match tabs.selected {
        "users" => {
            let lists = admin.each(masters, |broker| async move { admin.users(&broker.address, None).await }).await;
            let content = || {
                html! {
                    (users(request, &cluster, &lists, &permissions)) @if may_edit { (edit::user_form(request, &cluster)) }
                }
            };
            not_set_up(request, &lists).unwrap_or_else(|| or_failures("Users", &lists, content))
        }
        "policies" => {
            let lists =
                admin.each(masters, |broker| async move { admin.acls(&broker.address, None, None).await }).await;
            let content = || {
                html! {
                    (policies(request, &cluster, &lists, &permissions)) @if may_edit { (edit::rule_form(request, &cluster)) }
                }
            };
            not_set_up(request, &lists).unwrap_or_else(|| or_failures("Policies", &lists, content))
        }
        _ => denials(request, &cluster).await?,
    };
    let clusters = html! {
        @if cluster.names.len() > 1 {
            nav.segments aria-label="Cluster" {
                @for name in &cluster.names {
                    a href=(url(name).with("tab", tabs.selected))
                        aria-current=[(*name == cluster.name).then_some("true")] {
                        (name)
                    }
                }
            }
        }
    };
    let disabled = html! {
        "Authentication is off, so every client may do everything. Set " code { "authenticationEnabled" } " and "
        code { "authorizationEnabled" } " on the brokers to enforce users and policies."
    };
    let body = html! { @if request.user().is_none() { (ui::notice(Tone::Info, disabled)) } (tabs) (content) };
    let page = Page::new("Access", body).actions(clusters);
    Ok(if tabs.selected == "denials" { page.live() } else { page }.into())
}

fn url(cluster: &str) -> Url {
    Url::new("/access").with("cluster", cluster)
}

/// Brokers without a metadata provider respond with a system error that does not say so.
fn not_set_up<T>(request: &Request, lists: &PerBroker<T>) -> Option<Html> {
    let lacks_provider = lists.failures().any(|(_, error)| error.code() == Some(ResponseCode::SYSTEM_ERROR));
    (request.user().is_none() && lacks_provider && lists.successes().next().is_none()).then(|| {
        let hint = html! {
            "Brokers store them once " code { "authenticationMetadataProvider" } " and "
            code { "authorizationMetadataProvider" } " are set."
        };
        html! { div.card { (ui::empty(Icon::ACCESS, "Users and policies are not set up", hint)) } }
    })
}

/// The failures of brokers, and the content if any broker has responded.
fn or_failures<T>(what: &str, lists: &PerBroker<T>, content: impl FnOnce() -> Html) -> Html {
    html! {
        @for (broker, error) in lists.failures() { (ui::unavailable(html! { (what) " of " (broker.name) }, error)) }
        @if lists.successes().next().is_some() { (content()) }
    }
}

/// An entry of a list, with the brokers that have it.
#[derive(Hash)]
struct Shared<'a, T> {
    value: T,
    brokers: Vec<&'a str>,
    is_everywhere: bool,
}

impl<'a, T: Ord> Shared<'a, T> {
    /// Merges the equal entries of all brokers, and sorts them.
    fn merge<L, I: Iterator<Item = T>>(lists: &'a PerBroker<L>, entries: impl Fn(&'a L) -> I) -> Vec<Shared<'a, T>> {
        let mut merged = BTreeMap::<T, Vec<&str>>::new();
        for (broker, list) in lists.successes() {
            entries(list).for_each(|entry| merged.entry(entry).or_default().push(&broker.name));
        }
        let all = lists.successes().count();
        merged
            .into_iter()
            .map(|(value, brokers)| Shared { value, is_everywhere: brokers.len() >= all, brokers })
            .collect()
    }

    fn warning(&self) -> Html {
        html! {
            @if !self.is_everywhere { " " (ui::badge(Tone::Warning, html! { "only on " (self.brokers.join(", ")) })) }
        }
    }
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Account<'a> {
    name: &'a str,
    is_super: bool,
    is_disabled: bool,
}

fn users<'a>(request: &Request, cluster: &Cluster, lists: &'a PerBroker<Vec<User>>, permissions: &Permissions) -> Html {
    type Row<'a> = Shared<'a, Account<'a>>;
    let account =
        |user: &'a User| Account { name: &user.username, is_super: user.is_super(), is_disabled: user.is_disabled() };
    let name = |row: &Row<'_>| {
        let policies = url(&cluster.name).with("tab", "policies").with("q", format!("User:{}", row.value.name));
        html! { (ui::link(policies, &excerpt(row.value.name))) (row.warning()) }
    };
    let status = |row: &Row<'_>| match row.value.is_disabled {
        true => ui::badge(Tone::Critical, "Disabled"),
        false => ui::badge(Tone::Good, "Enabled"),
    };
    let delete = |row: &Row<'_>| {
        edit::delete_button(request, permissions, "/access/delete-user", cluster, &[("name", row.value.name)])
    };
    Table::new(Shared::merge(lists, |users| users.iter().map(account)))
        .search("Search users", |row| row.value.name)
        .column(Column::text("User", name))
        .column(Column::text("Type", |row: &Row<'_>| if row.value.is_super { "Super user" } else { "Normal" }))
        .column(Column::text("Status", status))
        .column(Column::number("", delete))
        .empty(ui::empty(Icon::ACCESS, "No users", ""))
        .render(request)
}

/// One entry of a policy.
#[derive(PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Rule<'a> {
    subject: &'a str,
    resource: &'a str,
    is_default: bool,
    decision: &'a str,
    actions: String,
    source_ips: String,
}

impl<'a> Rule<'a> {
    fn new(subject: &'a str, entry: &'a PolicyEntry) -> Rule<'a> {
        let (actions, source_ips) =
            (entry.actions.join(", "), entry.source_ips.as_deref().unwrap_or_default().join(", "));
        Rule { subject, resource: &entry.resource, is_default: false, decision: &entry.decision, actions, source_ips }
    }

    fn all(acl: &'a Acl) -> impl Iterator<Item = Rule<'a>> {
        acl.entries().map(|(policy, entry)| Rule {
            is_default: policy.policy_type.as_deref().is_some_and(|kind| kind.eq_ignore_ascii_case("Default")),
            ..Rule::new(&acl.subject, entry)
        })
    }
}

type RuleRow<'a> = Shared<'a, Rule<'a>>;

fn rule_table<'a>(rows: Vec<RuleRow<'a>>) -> Table<'a, RuleRow<'a>> {
    let resource = |row: &RuleRow<'_>| {
        html! {
            span.mono { (excerpt(row.value.resource)) }
            @if row.value.is_default { " " (ui::badge(Tone::Neutral, "Default policy")) }
            (row.warning())
        }
    };
    let decision = |row: &RuleRow<'_>| {
        ui::badge(
            if row.value.decision.eq_ignore_ascii_case("Allow") { Tone::Good } else { Tone::Critical },
            row.value.decision,
        )
    };
    let sources = |row: &RuleRow<'_>| match row.value.source_ips.as_str() {
        "" => html! { span.muted { "any" } },
        addresses => html! { (addresses) },
    };
    Table::new(rows)
        .column(Column::text("Subject", |row: &RuleRow<'_>| html! { span.name { (excerpt(row.value.subject)) } }))
        .column(Column::text("Resource", resource))
        .column(Column::text("Decision", decision))
        .column(Column::text("Actions", |row: &RuleRow<'_>| row.value.actions.clone()))
        .column(Column::text("Source IPs", sources))
}

fn policies(request: &Request, cluster: &Cluster, lists: &PerBroker<Vec<Acl>>, permissions: &Permissions) -> Html {
    let delete = |row: &RuleRow<'_>| {
        let fields = [("subject", row.value.subject), ("resource", row.value.resource)];
        edit::delete_button(request, permissions, "/access/delete-rule", cluster, &fields)
    };
    rule_table(Shared::merge(lists, |acls| acls.iter().flat_map(Rule::all)))
        .search("Search subjects", |row| row.value.subject)
        .column(Column::number("", delete))
        .empty(ui::empty(Icon::ACCESS, "No policies", "With authorization on, a normal user needs a rule."))
        .render(request)
}

async fn denials(request: &Request, cluster: &Cluster) -> Result<Html, Failure> {
    let admin = request.admin();
    let brokers = admin.brokers(&Target::Cluster(cluster.name.clone()), Replicas::All).await?;
    let read = |broker: Broker| async move {
        let unsupported = || admin::Error::Failed("Java brokers do not report them".to_owned());
        Ok(admin.rejections(&broker.address).await?.ok_or_else(unsupported)?.denials)
    };
    let lists = admin.each(brokers, read).await;
    type Row<'a> = (&'a Broker, &'a Denial);
    let mut rows: Vec<_> =
        lists.successes().flat_map(|(broker, list)| list.iter().map(move |row| (broker, row))).collect();
    rows.sort_by_key(|(_, denial)| denial.age);
    let table = Table::new(rows)
        .search("Search users", |(_, denial)| &denial.user)
        .column(Column::text("User", |(_, denial): &Row<'_>| html! { span.name { (excerpt(&denial.user)) } }))
        .column(Column::text("Address", |(_, denial): &Row<'_>| denial.address.clone()).optional())
        .column(Column::text("Request", |(_, denial): &Row<'_>| html! { code { (denial.request) } }).optional())
        .column(Column::text("Reason", |(_, denial): &Row<'_>| html! { span.name { (excerpt(&denial.reason)) } }))
        .column(Column::text("Broker", |(broker, _): &Row<'_>| html! { span.nowrap { (broker.name) } }).optional())
        .column(
            Column::number("Count", |(_, denial): &Row<'_>| format::count(denial.count))
                .sort_by(|(_, denial)| denial.count),
        )
        .column(Column::number("Latest", |(_, denial): &Row<'_>| ago(Duration::from_millis(denial.age))))
        .empty(ui::empty(
            Icon::CHECK,
            "No recent denials",
            "Failed authentications and missing permissions appear here.",
        ));
    Ok(or_failures("Denials", &lists, || table.render(request)))
}

const TABS: &[(&str, &str)] = &[("users", "Users"), ("policies", "Policies"), ("denials", "Recent denials")];
