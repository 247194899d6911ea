//! Creates and deletes users and rules, on all masters of a cluster.

use admin::access::{Acl, Operation, Password, Permissions, PolicyEntry, User, check_resource};
use admin::{Broker, CommandLine, PerBroker};
use maud::{Html, html};

use super::{Rule, RuleRow, Shared, or_failures, rule_table, url};
use crate::action::{self, Done, Preview};
use crate::pages::cluster::Cluster;
use crate::request::Request;
use crate::response::Failure;
use crate::ui::{self, Tone, Url, form};

pub(super) fn user_form(request: &Request, cluster: &Cluster) -> Html {
    let password = html! { input type="password" name="password" autocomplete="new-password" required; };
    let fields = html! {
        (form::hidden("cluster", &cluster.name))
        div.fields {
            (form::field(
                "Name",
                "The access key",
                html! { input type="text" name="name" autocomplete="off" required; },
            ))
            (form::field("Password", "The secret key", password))
            (form::field(
                "Type",
                "A super user needs no policy",
                form::select("type", "", [("Normal", "Normal"), ("Super", "Super user")]),
            ))
        }
        div.buttons { (form::submit("Create user")) }
    };
    ui::card("Create a user", form::post(request, "/access/create-user", fields))
}

pub(super) fn rule_form(request: &Request, cluster: &Cluster) -> Html {
    let fields = html! {
        (form::hidden("cluster", &cluster.name))
        div.fields {
            (form::field("Subject", "", form::input("subject", "", "User:alice")))
            (form::field("Resource", "", form::input("resource", "", "Topic:orders or Group:app*")))
            (form::field("Decision", "", form::select("decision", "", [("Allow", "Allow"), ("Deny", "Deny")])))
            (form::field("Source IPs", "", form::input("sources", "", "any, or 10.0.0.0/8")))
        }
        fieldset.choices {
            legend { "Actions" }
            @for action in ACTIONS { label.inline { input type="checkbox" name="actions" value=(action); (action) } }
        }
        div.buttons { (form::submit("Preview rule")) }
    };
    ui::card("Add or replace a rule", form::post(request, "/access/set-rule", fields))
}

pub(super) fn delete_button(
    request: &Request,
    permissions: &Permissions,
    action: &'static str,
    cluster: &Cluster,
    fields: &[(&str, &str)],
) -> Html {
    let what: Vec<_> = fields.iter().map(|(_, value)| *value).collect();
    let fields = html! {
        (form::hidden("cluster", &cluster.name))
        @for (name, value) in fields { (form::hidden(name, value)) }
        button.button.small type="submit" aria-label={ "Delete " (what.join(" ")) } { "Delete…" }
    };
    html! { @if permissions.allows(Operation::ManageUsers) { (form::post(request, action, fields)) } }
}

pub(super) async fn create_user(request: &Request) -> Result<Done, Failure> {
    let (admin, cluster, name) = (request.admin(), Cluster::chosen(request).await?, request.required("name")?);
    let user = &User {
        username: name.to_owned(),
        password: Some(Password::new(request.text("password"))),
        user_type: request.get("type").map(str::to_owned),
        ..User::default()
    };
    user.validate()?;
    let existing = find_user(request, &cluster, name).await;
    let holders = Vec::from_iter(existing.successes().filter_map(|(broker, found)| Some((broker, found.as_ref()?))));
    // A repetition completes a creation that has missed a broker.
    let is_same = |other: &User| other.password == user.password && other.is_super() == user.is_super();
    if holders.len() == existing.len() || holders.iter().any(|(_, other)| !is_same(other)) {
        return Err(Failure::invalid(format!("The name “{name}” belongs to an existing user. Choose another name.")));
    }
    let create = |broker: Broker| {
        let exists = holders.iter().any(|(holder, _)| **holder == broker);
        async move { if exists { Ok(()) } else { admin.create_user(&broker.address, user).await } }
    };
    let outcomes = admin.each(cluster.masters.clone(), create).await;
    let done = Done::new(html! { "Created the user " strong.name { (name) } "." }, url(&cluster.name))
        .on_brokers(&outcomes)?;
    let command = mqadmin(request, "createUser", &cluster).option("-u", name).optional("-t", request.get("type"));
    // No page shows a password.
    Ok(done.command(format!("{command} -p \"$PASSWORD\"")))
}

pub(super) async fn preview_delete_user(request: &Request) -> Result<Preview, Failure> {
    let (cluster, name) = (Cluster::chosen(request).await?, exact(request, "name")?);
    let rules = current_rules(request, &read_acls(request, &cluster, &format!("User:{name}")).await, None);
    let servers = warn_of_servers(request, &cluster, name).await;
    let warning = html! {
        "Brokers reject the clients of " strong.name { (name) } " at once, and delete these rules."
        @if request.user() == Some(name) { " " strong { "You are logged in as this user." } }
    };
    let effect = html! { (servers) (ui::notice(Tone::Critical, warning)) (rules) };
    let command = mqadmin(request, "deleteUser", &cluster).option("-u", name);
    Ok(Preview::new("Delete a user", effect, command, "Delete user", url(&cluster.name)))
}

/// Warns if servers log in as the user, or may do so.
async fn warn_of_servers(request: &Request, cluster: &Cluster, name: &str) -> Html {
    let admin = request.admin();
    let ask = |broker: Broker| async move { admin.is_broker_user(&broker.address, name).await };
    let responses = admin.each(cluster.masters.clone(), ask).await;
    let brokers = Vec::from_iter(responses.successes().filter(|(_, is_own)| **is_own).map(|(it, _)| it.name.as_str()));
    let users = find_user(request, cluster, name).await;
    let remedy = html! {
        " Without their user, replication and requests between servers fail. First set another super user in "
        code { "innerClientAuthenticationCredentials" } ", and restart the servers."
    };
    html! {
        @if !brokers.is_empty() {
            (ui::notice(Tone::Critical, html! {
                strong { "These brokers log in as this user: " (brokers.join(", ")) "." } (remedy)
            }))
        } @else if users.successes().any(|(_, user)| user.as_ref().is_some_and(User::is_super)) {
            (ui::notice(Tone::Warning, html! { "Check that no broker or proxy logs in as this super user." (remedy) }))
        }
    }
}

pub(super) async fn delete_user(request: &Request) -> Result<Done, Failure> {
    let (admin, cluster, name) = (request.admin(), Cluster::chosen(request).await?, exact(request, "name")?);
    let delete = |broker: Broker| async move { admin.delete_user(&broker.address, name).await };
    let outcomes = admin.each(cluster.masters.clone(), delete).await;
    let done = Done::new(html! { "Deleted the user " strong.name { (name) } "." }, url(&cluster.name))
        .on_brokers(&outcomes)?;
    Ok(done.command(mqadmin(request, "deleteUser", &cluster).option("-u", name)))
}

pub(super) async fn preview_set_rule(request: &Request) -> Result<Preview, Failure> {
    let (cluster, subject, entry) =
        (Cluster::chosen(request).await?, request.required("subject")?, parse_rule(request)?);
    let acl = Acl::new(subject, vec![entry.clone()]);
    acl.validate()?;
    check_resource(&entry.resource)?;
    let name = acl.user()?;
    if find_user(request, &cluster, name).await.iter().all(|(_, user)| matches!(user, Ok(None))) {
        let message = format!(
            "The subject names the user “{name}”, who does not exist. Check the name, or create the user first."
        );
        return Err(Failure::invalid(message));
    }
    let acls = read_acls(request, &cluster, subject).await;
    let current = current_rules(request, &acls, Some(&entry.resource));
    let new = Shared { value: Rule::new(subject, &entry), brokers: Vec::new(), is_everywhere: true };
    let effect = html! {
        h3 { "New rule" } (rule_table(vec![new]).render(request)) h3 { "Current rules for this resource" } (current)
    };
    let command = set_rule_command(request, &cluster, subject, &entry);
    let preview = Preview::new("Set a rule", effect, command, "Set rule", policies_url(&cluster));
    Ok(preview.state(&rules_for(&acls, Some(&entry.resource))))
}

pub(super) async fn set_rule(request: &Request) -> Result<Done, Failure> {
    let (cluster, subject, entry) =
        (Cluster::chosen(request).await?, request.required("subject")?, parse_rule(request)?);
    let acls = read_acls(request, &cluster, subject).await;
    action::check_state(request, &rules_for(&acls, Some(&entry.resource)))?;
    let command = set_rule_command(request, &cluster, subject, &entry);
    let (admin, acl) = (request.admin(), &Acl::new(subject, vec![entry]));
    let create = |broker: Broker| async move { admin.create_acl(&broker.address, acl).await };
    let outcomes = admin.each(cluster.masters.clone(), create).await;
    Ok(Done::new(html! { "Set the rule." }, policies_url(&cluster)).on_brokers(&outcomes)?.command(command))
}

pub(super) async fn preview_delete_rule(request: &Request) -> Result<Preview, Failure> {
    let (cluster, subject, resource) =
        (Cluster::chosen(request).await?, exact(request, "subject")?, exact(request, "resource")?);
    let rules = current_rules(request, &read_acls(request, &cluster, subject).await, Some(resource));
    let effect = html! { (ui::notice(Tone::Warning, "The change applies to connected clients at once.")) (rules) };
    let command = mqadmin(request, "deleteAcl", &cluster).option("-s", subject).option("-r", resource);
    Ok(Preview::new("Delete a rule", effect, command, "Delete rule", policies_url(&cluster)))
}

pub(super) async fn delete_rule(request: &Request) -> Result<Done, Failure> {
    let (cluster, subject, resource) =
        (Cluster::chosen(request).await?, exact(request, "subject")?, exact(request, "resource")?);
    let admin = request.admin();
    let delete = |broker: Broker| async move {
        match admin.delete_acl(&broker.address, subject, None, Some(resource)).await {
            // This broker does not have the rule, for example because the user repeats a deletion that has missed another one.
            Err(error) if error.access_mistake().is_some() => Ok(()),
            result => result,
        }
    };
    let outcomes = admin.each(cluster.masters.clone(), delete).await;
    let command = mqadmin(request, "deleteAcl", &cluster).option("-s", subject).option("-r", resource);
    Ok(Done::new(html! { "Deleted the rule." }, policies_url(&cluster)).on_brokers(&outcomes)?.command(command))
}

async fn find_user(request: &Request, cluster: &Cluster, name: &str) -> PerBroker<Option<User>> {
    let admin = request.admin();
    admin.each(cluster.masters.clone(), |broker| async move { admin.user(&broker.address, name).await }).await
}

async fn read_acls(request: &Request, cluster: &Cluster, subject: &str) -> PerBroker<Acl> {
    let admin = request.admin();
    let acls = admin.each(cluster.masters.clone(), |broker| async move { admin.acl(&broker.address, subject).await });
    acls.await.map(Option::unwrap_or_default)
}

/// The rules of a subject, for all resources or one.
fn rules_for<'a>(acls: &'a PerBroker<Acl>, resource: Option<&str>) -> Vec<RuleRow<'a>> {
    let mut rows = Shared::merge(acls, Rule::all);
    rows.retain(|row| resource.is_none_or(|resource| resource == row.value.resource));
    rows
}

fn current_rules(request: &Request, acls: &PerBroker<Acl>, resource: Option<&str>) -> Html {
    let table = rule_table(rules_for(acls, resource)).empty(html! { div.empty { "No rules" } });
    or_failures("Rules", acls, || table.render(request))
}

fn parse_rule(request: &Request) -> Result<PolicyEntry, Failure> {
    let actions: Vec<_> = request.all("actions").map(str::to_owned).collect();
    let resource = request.required("resource")?.to_owned();
    if actions.is_empty() {
        return Err(Failure::invalid("Choose at least one of the actions."));
    }
    if resource.contains(',') {
        return Err(Failure::invalid("The field “Resource” takes one resource. Add a rule for each of them."));
    }
    let sources = |list: &str| list.split([',', ' ']).filter(|source| !source.is_empty()).map(str::to_owned).collect();
    let source_ips = request.get("sources").filter(|list| *list != "any").map(sources);
    Ok(PolicyEntry { resource, actions, source_ips, decision: request.required("decision")?.to_owned() })
}

fn set_rule_command(request: &Request, cluster: &Cluster, subject: &str, entry: &PolicyEntry) -> CommandLine {
    mqadmin(request, "createAcl", cluster)
        .option("-s", subject)
        .option("-r", &entry.resource)
        .option("-a", entry.actions.join(","))
        .option("-d", &entry.decision)
        .optional("-i", entry.source_ips.as_ref().map(|sources| sources.join(",")))
}

/// A required field with its white space: `alice ` and `alice` are two users.
fn exact<'a>(request: &'a Request, name: &str) -> Result<&'a str, Failure> {
    request.required(name).map(|_| request.text(name))
}

fn mqadmin(request: &Request, command: &'static str, cluster: &Cluster) -> CommandLine {
    request.mqadmin(command).option("-c", &cluster.name)
}

fn policies_url(cluster: &Cluster) -> Url {
    url(&cluster.name).with("tab", "policies")
}

const ACTIONS: [&str; 8] = ["Pub", "Sub", "Get", "List", "Create", "Update", "Delete", "All"];
