//! Users. As in Java, the text of `getUser` and `listUser` shows passwords to a super user; JSON never does.

use std::time::Duration;

use admin::access::{Password, User};
use admin::{Error, PerBroker, Replicas, time};

use super::{FROM, TO, change, copy_all, items};
use crate::commands::broker::{BROKER, MASTERS, MASTERS_AND_SLAVES};
use crate::java::nullable;
use crate::{Command, Context, Failure, Opt, Out};

const USERNAME: Opt = Opt::value("u", "username", "the user's name, which is its access key");
const PASSWORD: Opt = Opt::value("p", "password", "the password, which is its secret key");
const USER_TYPE: Opt = Opt::value("t", "userType", "Normal, or Super for a user who may do everything");

pub(super) const LIST_USER: Command = Command::query("listUser", "Lists users", |context| Box::pin(list(context)))
    .options(&[BROKER, MASTERS, Opt::value("f", "filter", "shows only names that contain this")])
    .one_of(&["b", "c"]);

async fn list(context: &Context) -> Result<(), Failure> {
    let (admin, filter, masters) = (context.admin()?, context.get("f"), context.brokers(Replicas::Masters).await?);
    let outcomes = admin.each(masters, |master| async move { admin.users(&master.address, filter).await }).await;
    context.emit_outcomes(&outcomes, |out| {
        if let Some((master, users)) = outcomes.successes().find(|(_, users)| !users.is_empty()) {
            print_users(out, users);
            if context.has("c") {
                outln!(out, "get user from {} success.", master.address);
            }
        }
    })
}

pub(super) const GET_USER: Command = Command::query("getUser", "Shows a user", |context| Box::pin(get(context)))
    .options(&[BROKER, MASTERS, USERNAME])
    .one_of(&["b", "c"]);

async fn get(context: &Context) -> Result<(), Failure> {
    let (admin, name, masters) = (context.admin()?, context.required("u")?, context.brokers(Replicas::Masters).await?);
    let ask = |broker: admin::Broker| async move { admin.user(&broker.address, name).await };
    let mut outcomes = admin.each(masters, ask).await;
    if outcomes.successes().any(|(_, user)| user.as_ref().is_some_and(|user| user.old_password_status.is_some())) {
        // Clients also log in at replicas.
        outcomes = admin.each(context.brokers(Replicas::Expected).await?, ask).await;
    }
    let user = outcomes.successes().find_map(|(_, user)| user.as_ref());
    if user.is_none() && outcomes.is_complete() {
        return Err(not_found(name).into());
    }
    context.emit_outcomes(&outcomes, |out| {
        user.into_iter().for_each(|user| print_users(out, [user]));
        print_old_password(out, &outcomes);
    })
}

fn print_old_password(out: &mut Out, users: &PerBroker<Option<User>>) {
    let statuses = users.successes().filter_map(|(broker, user)| Some((broker, user.as_ref()?.old_password_status?)));
    let statuses = Vec::from_iter(statuses);
    let Some(expires_at) = statuses.iter().map(|(_, status)| status.expires_at).max() else { return };
    outln!(out, "The old password is valid until {}.", time::with_zone(expires_at.0));
    for (broker, status) in statuses {
        match status.last_use {
            Some(last) => outln!(out, "{broker}: last used at {} from {}", time::with_zone(last.time.0), last.address),
            None => outln!(out, "{broker}: not used since {}", time::with_zone(status.observed_since.0)),
        }
    }
}

fn print_users<'a>(out: &mut Out, users: impl IntoIterator<Item = &'a User>) {
    outln!(out, "{:<16}  {:<22}  {:<22}  {:<22}", "#UserName", "#Password", "#UserType", "#UserStatus");
    for user in users {
        let password = nullable(user.password.as_ref().map(Password::reveal));
        let (kind, status) = (nullable(user.user_type.as_ref()), nullable(user.user_status.as_ref()));
        outln!(out, "{:<16}  {password:<22}  {kind:<22}  {status:<22}", user.username);
    }
}

pub(super) const CREATE_USER: Command =
    Command::new("createUser", "Creates a user", |context| Box::pin(create(context)))
        .options(&[MASTERS_AND_SLAVES, BROKER, USERNAME.required(), PASSWORD.required(), USER_TYPE])
        .one_of(&["c", "b"]);

async fn create(context: &Context) -> Result<(), Failure> {
    let (admin, user) = (context.admin()?, user(context, None)?);
    change(context, "create user", async |address| admin.create_user(address, &user).await).await
}

pub(super) const UPDATE_USER: Command =
    Command::new("updateUser", "Changes the password, the type or the status of a user", |context| {
        Box::pin(update(context))
    })
    .options(&[
        MASTERS_AND_SLAVES,
        BROKER,
        USERNAME.required(),
        PASSWORD,
        USER_TYPE,
        Opt::value("s", "userStatus", "enable or disable"),
        Opt::added("keep-old", "with -p, also accepts the present password for this time, such as 24h"),
    ])
    .one_of(&["c", "b"])
    .one_of(&["p", "t", "s"])
    .details("Without --keep-old, -p ends all other passwords at once. getUser shows who still uses an old one.");

async fn update(context: &Context) -> Result<(), Failure> {
    let (admin, user) = (context.admin()?, user(context, context.get("s"))?);
    let rotation = match (context.duration("keep-old")?, &user.password) {
        (Some(_), None) => return Err(Failure::usage("--keep-old needs the new password in -p")),
        // A bare number would mean seconds, and end the old password before any client has moved.
        (Some(keep_old), _) if keep_old == Duration::ZERO || context.parse::<f64>("keep-old").is_ok() => {
            return Err(context.invalid("keep-old", "a duration with a unit, such as 24h"));
        }
        (keep_old, password) => password.as_ref().zip(keep_old),
    };
    let update = async |address: &str| match rotation {
        Some((password, keep_old)) => admin.rotate_password(address, &user.username, password, keep_old).await,
        None => admin.update_user(address, &user).await,
    };
    change(context, "update user", update).await
}

fn user(context: &Context, status: Option<&str>) -> Result<User, Failure> {
    let user = User {
        username: context.required("u")?.to_owned(),
        password: context.get("p").map(Password::new),
        user_type: context.get("t").filter(|kind| !kind.is_empty()).map(str::to_owned),
        user_status: status.map(str::to_owned),
        old_password_status: None,
    };
    user.validate().map_err(Failure::usage)?;
    Ok(user)
}

pub(super) const DELETE_USER: Command =
    Command::new("deleteUser", "Deletes a user and its ACL", |context| Box::pin(delete(context)))
        .options(&[MASTERS_AND_SLAVES, BROKER, USERNAME.required()])
        .one_of(&["c", "b"]);

async fn delete(context: &Context) -> Result<(), Failure> {
    let (admin, name) = (context.admin()?, context.required("u")?);
    change(context, "delete user", async |address| admin.delete_user(address, name).await).await
}

pub(super) const COPY_USER: Command =
    Command::new("copyUser", "Copies users from one broker to another", |context| Box::pin(copy(context))).options(&[
        FROM,
        TO,
        Opt::value("u", "usernames", "the users, separated by commas; default: all").list(','),
    ]);

async fn copy(context: &Context) -> Result<(), Failure> {
    let (admin, from, to) = (context.admin()?, context.required("f")?, context.required("t")?);
    let names = items(context.get("u").unwrap_or_default());
    let mut users = if names.is_empty() { admin.users(from, None).await? } else { Vec::new() };
    for name in &names {
        users.push(admin.user(from, name).await?.ok_or_else(|| not_found(name))?);
    }
    copy_all(context, "user", &users, |user| &user.username, async |user| admin.copy_user(to, user).await).await
}

fn not_found(name: &str) -> Error {
    Error::NotFound(format!("user {name}"))
}
