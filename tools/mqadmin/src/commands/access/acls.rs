//! Access control lists.

use admin::Replicas;
use admin::access::{Acl, PolicyEntry, check_resource};
use admin::metadata::{Kind, Patch, Record, Replacement};

use super::{FROM, TO, change, copy_all, items};
use crate::commands::broker::{BROKER, MASTERS, MASTERS_AND_SLAVES};
use crate::commands::changes::warn_of_replacement;
use crate::java::{self, nullable};
use crate::{Command, Context, Failure, Opt, Out};

const SUBJECT: Opt = Opt::value("s", "subject", "the subject, such as User:alice");
const RESOURCES: Opt =
    Opt::value("r", "resources", "the resources, separated by commas, such as Topic:orders,Group:app*")
        .list(',')
        .required();
const ACTIONS: Opt =
    Opt::value("a", "actions", "All, Pub, Sub, Create, Update, Delete, Get or List, separated by commas")
        .list(',')
        .required();
const SOURCES: Opt =
    Opt::value("i", "sourceIp", "the clients' addresses or networks, separated by commas; default: any").list(',');
const DECISION: Opt = Opt::value("d", "decision", "Allow or Deny").required();

pub(super) const LIST_ACL: Command = Command::query("listAcl", "Lists ACLs", |context| Box::pin(list(context)))
    .options(&[
        BROKER,
        MASTERS,
        Opt::value("s", "subject", "shows only subjects that contain this"),
        Opt::value("r", "resource", "shows only resources that contain this"),
    ])
    .one_of(&["b", "c"]);

async fn list(context: &Context) -> Result<(), Failure> {
    let (subject, resource) = (context.get("s"), context.get("r"));
    let (admin, masters) = (context.admin()?, context.brokers(Replicas::Masters).await?);
    let outcomes =
        admin.each(masters, |master| async move { admin.acls(&master.address, subject, resource).await }).await;
    context.emit_each(&outcomes, |out, _, acls| print_acls(out, acls))
}

pub(super) const GET_ACL: Command =
    Command::query("getAcl", "Shows the ACL of a subject", |context| Box::pin(get(context)))
        .options(&[BROKER, MASTERS, SUBJECT])
        .one_of(&["b", "c"]);

async fn get(context: &Context) -> Result<(), Failure> {
    let (admin, subject, masters) =
        (context.admin()?, context.required("s")?, context.brokers(Replicas::Masters).await?);
    let outcomes = admin.each(masters, |master| async move { admin.acl(&master.address, subject).await }).await;
    context.emit_each(&outcomes, |out, _, acl| print_acls(out, acl.as_slice()))
}

fn print_acls(out: &mut Out, acls: &[Acl]) {
    let mut row = |[subject, kind, resource, actions, sources, decision]: [&str; 6]| {
        outln!(out, "{subject:<16}  {kind:<10}  {resource:<22}  {actions:<20}  {sources:<24}  {decision:<10}");
    };
    if !acls.is_empty() {
        row(["#Subject", "#PolicyType", "#Resource", "#Actions", "#SourceIp", "#Decision"]);
    }
    for acl in acls {
        if acl.policies.is_empty() {
            row([&acl.subject, "", "", "", "", ""]);
        }
        for (policy, entry) in acl.entries() {
            let (kind, sources) =
                (nullable(policy.policy_type.as_ref()), nullable(entry.source_ips.as_ref().map(java::list)));
            row([&acl.subject, &kind, &entry.resource, &java::list(&entry.actions), &sources, &entry.decision]);
        }
    }
}

pub(super) const CREATE_ACL: Command =
    Command::new("createAcl", "Allows or denies a subject actions on resources", |context| Box::pin(create(context)))
        .options(&[MASTERS_AND_SLAVES, BROKER, SUBJECT.required(), RESOURCES, ACTIONS, SOURCES, DECISION])
        .one_of(&["c", "b"]);

async fn create(context: &Context) -> Result<(), Failure> {
    let (admin, acl) = (context.admin()?, acl(context)?);
    warn_of_replaced_rules(context, &acl).await?;
    change(context, "create acl", async |address| admin.create_acl(address, &acl).await).await
}

pub(super) const UPDATE_ACL: Command =
    Command::new("updateAcl", "Replaces a subject's rules for resources", |context| Box::pin(update(context)))
        .options(&[MASTERS_AND_SLAVES, BROKER, SUBJECT.required(), RESOURCES, ACTIONS, DECISION, SOURCES])
        .one_of(&["c", "b"]);

async fn update(context: &Context) -> Result<(), Failure> {
    let (admin, acl) = (context.admin()?, acl(context)?);
    warn_of_replaced_rules(context, &acl).await?;
    change(context, "update acl", async |address| admin.update_acl(address, &acl).await).await
}

async fn warn_of_replaced_rules(context: &Context, acl: &Acl) -> Result<(), Failure> {
    let replacement = |(_, entry): (_, &PolicyEntry)| {
        let given = Patch::default().set("actions", Some(&entry.actions)).set("decision", Some(&entry.decision));
        let resource =
            auth::Resource::parse(&entry.resource).map_or_else(|| entry.resource.clone(), |it| it.to_string());
        let record = Record::with_target(Kind::Acl, &acl.subject, &resource);
        Replacement { record, sent: Patch::of_rule(entry), given: given.set("sourceIps", entry.source_ips.as_ref()) }
    };
    let masters = context.brokers(Replicas::Masters).await?;
    warn_of_replacement(context, &masters, acl.entries().map(replacement).collect()).await;
    Ok(())
}

fn acl(context: &Context) -> Result<Acl, Failure> {
    let rule = PolicyEntry {
        resource: String::new(),
        actions: items(context.required("a")?),
        source_ips: context.get("i").map(items),
        decision: context.required("d")?.to_owned(),
    };
    let entries = items(context.required("r")?).into_iter().map(|resource| PolicyEntry { resource, ..rule.clone() });
    let acl = Acl::new(context.required("s")?, entries.collect());
    acl.entries().try_for_each(|(_, entry)| check_resource(&entry.resource)).map_err(Failure::usage)?;
    acl.validate().map_err(Failure::usage)?;
    Ok(acl)
}

pub(super) const DELETE_ACL: Command =
    Command::new("deleteAcl", "Deletes one or all rules of a subject", |context| Box::pin(delete(context)))
        .options(&[
            MASTERS_AND_SLAVES,
            BROKER,
            SUBJECT.required(),
            Opt::value("r", "resources", "one resource, such as Topic:orders; default: all"),
        ])
        .one_of(&["c", "b"]);

async fn delete(context: &Context) -> Result<(), Failure> {
    let (admin, subject, resource) = (context.admin()?, context.required("s")?, context.get("r"));
    if let Some((resource, Err(error))) = resource.map(|it| (it, check_resource(it))) {
        // A rule with such a resource may exist, and must be removable.
        let masters = context.brokers(Replicas::Masters).await?;
        let acls = admin.each(masters, |master| async move { admin.acl(&master.address, subject).await }).await;
        if !acls.successes().flat_map(|(_, acl)| acl).flat_map(Acl::entries).any(|(_, it)| it.resource == resource) {
            return Err(Failure::usage(error));
        }
    }
    change(context, "delete acl", async |address| admin.delete_acl(address, subject, None, resource).await).await
}

pub(super) const COPY_ACL: Command =
    Command::new("copyAcl", "Copies ACLs from one broker to another", |context| Box::pin(copy(context))).options(&[
        FROM,
        TO,
        Opt::value("s", "subjects", "the subjects, separated by commas; default: all").list(','),
    ]);

async fn copy(context: &Context) -> Result<(), Failure> {
    let (admin, from, to) = (context.admin()?, context.required("f")?, context.required("t")?);
    let subjects = items(context.get("s").unwrap_or_default());
    let mut acls = if subjects.is_empty() { admin.acls(from, None, None).await? } else { Vec::new() };
    for subject in &subjects {
        acls.extend(admin.acl(from, subject).await?);
    }
    copy_all(context, "acl", &acls, |acl| &acl.subject, async |acl| admin.create_acl(to, acl).await).await
}
