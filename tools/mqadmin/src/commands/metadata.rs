//! `export`, `diff` and `apply`: the metadata of a cluster as a file.

mod files;

use std::path::Path;

use admin::diagnosis::units::counted;
use admin::metadata::{Format, Kind, Passwords, Plan, Pruning};
use config::destination;
use config::replace::FileAccess;
use serde_json::json;

pub(super) use self::files::read_file;
use super::changes::{DRY_RUN, Guard, carry_out, print_changes};
use super::settings::CLUSTER;
use crate::{Command, Context, Failure, Opt};

pub(super) const COMMANDS: &[Command] = &[EXPORT, DIFF, APPLY];

const FILE: Opt = Opt::value("f", "file", "the metadata file, in YAML or JSON").required();
/// No path has this character.
const PATH_SEPARATOR: char = '\0';
const FILES: Opt =
    Opt::value("f", "file", "a metadata file, or a directory of them; repeatable").list(PATH_SEPARATOR).required();
const PRUNE: Opt = Opt::added_flag("prune", "also removes the users and ACLs that the files omit");
const FORCE: Opt = Opt::added_flag(
    "force",
    "makes a change although it hides or deletes messages; with --prune, also removes topics and groups",
);

const EXPORT: Command =
    Command::query("export", "Writes topics, groups, modes, bans, users and ACLs to a file", |context| {
        Box::pin(export(context))
    })
    .options(&[
        CLUSTER.required(),
        FILE,
        Opt::added_flag("with-passwords", "includes passwords; only the owner can read the file"),
    ])
    .details("The file is YAML, or JSON if its name ends with .json. An unchanged cluster gives the same bytes.");

async fn export(context: &Context) -> Result<(), Failure> {
    let (cluster, path) = (context.required("c")?, Path::new(context.required("f")?));
    let passwords = if context.has("with-passwords") { Passwords::Include } else { Passwords::Omit };
    let file = context.admin()?.export(cluster, passwords).await?;
    let text =
        file.to_text(if path.extension().is_some_and(|it| it == "json") { Format::Json } else { Format::Yaml })?;
    let access = if matches!(passwords, Passwords::Omit) { FileAccess::Inherited } else { FileAccess::Private };
    destination::write(path, text.as_bytes(), access).map_err(|error| Failure::file(path, error))?;
    let [topics, groups, users] = [Kind::Topic, Kind::Group, Kind::User].map(|kind| file.count(kind) as u64);
    context.emit(&json!({"file": path, "topics": topics, "groups": groups, "users": users}), |out| {
        let [topics, groups, users] =
            [(topics, "topic"), (groups, "group"), (users, "user")].map(|it| counted(it.0, it.1));
        outln!(out, "Exported {topics}, {groups} and {users} to {}.", path.display());
    })
}

const DIFF: Command = Command::query("diff", "Shows what apply would change", |context| Box::pin(diff(context)))
    .options(&[
        CLUSTER.required(),
        FILES,
        PRUNE,
        Opt::added_flag("force", "with --prune, also shows topics and groups"),
    ])
    .details("Exit code: 0 if the masters match the file, 3 if they differ.");

async fn diff(context: &Context) -> Result<(), Failure> {
    let plan = plan(context).await?;
    plan.hazards.iter().for_each(|hazard| context.warn(hazard));
    let printed = context.emit(&plan, |out| print_changes(out, &plan));
    match plan.step_count() {
        0 => printed,
        count => Err(Failure::Unhealthy(format!("apply would change {}", counted(count as u64, "record")))),
    }
}

const APPLY: Command =
    Command::new("apply", "Makes every master match a metadata file", |context| Box::pin(apply(context)))
        .options(&[CLUSTER.required(), FILES, PRUNE, DRY_RUN, FORCE])
        .details(
            "Without --prune it deletes no record, and keeps the settings that the file omits, but `attributes` is the whole set.",
        );

async fn apply(context: &Context) -> Result<(), Failure> {
    carry_out(context, &plan(context).await?, Guard::of(context)).await
}

async fn plan(context: &Context) -> Result<Plan, Failure> {
    let file = files::read_all(context.required("f")?.split(PATH_SEPARATOR))?;
    let pruning = match (context.has("prune"), context.has("force")) {
        (false, _) => Pruning::Off,
        (true, false) => Pruning::Access,
        (true, true) => Pruning::All,
    };
    Ok(context.admin()?.plan_file(context.required("c")?, &file, pruning).await?)
}
