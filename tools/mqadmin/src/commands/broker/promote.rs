//! `promote`: makes a shadow the master of its replica group.

use std::path::Path;
use std::time::{Duration, Instant};

use admin::configuration::Server;
use admin::diagnosis::units::{bytes, counted};
use admin::promotion::{Promotion, PromotionPlan, SourceState};
use admin::text::one_line;
use admin::time;
use store::lock::StoreLock;

use super::old_master_file::OldMasterFile;
use crate::{Command, Context, Failure, Opt, Out, output};

pub(super) const PROMOTE: Command =
    Command::new("promote", "Makes a shadow the master in place of its source", |context| Box::pin(promote(context)))
        .options(&[
            Opt::value("b", "brokerName", "the name of the replica group").required(),
            Opt::added("shadow", "the shadow's broker, as HOST:PORT").required(),
            Opt::added("store", "the store directory of the current master, on this host"),
            Opt::added("conf", "with --store: that master's broker.conf, which then gets the two keys of a slave"),
            Opt::added_flag("force", "for a lost master: gives up the messages that the shadow lacks"),
            Opt::added_flag("dry-run", "only checks, and prints what would change"),
            Opt::added("wait", "how long it waits for the master to stop, and for slaves to follow; default: 30m"),
            Opt::added("grace", "how long producers get to move to other brokers; default: 30s"),
        ])
        .one_of(&["store", "force"])
        .details(
            "It compares both brokers, asks you to stop the master, and sends the rest of its store to the shadow. After an \
             interruption, repeat the command.\n\
             Exit code: 0 if it has finished, 3 if it still waits for the master or a slave, 1 if it is rejected or fails.",
        );

const DEFAULT_WAIT: Duration = Duration::from_secs(30 * 60);
/// Clients refresh their routes so often.
const DEFAULT_GRACE: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_secs(1);

async fn promote(context: &Context) -> Result<(), Failure> {
    let wait = context.duration("wait")?.unwrap_or(DEFAULT_WAIT);
    let grace = context.duration("grace")?.unwrap_or(DEFAULT_GRACE);
    let store = context.get("store").map(Path::new);
    // The command sends files of the store to another host.
    store.map_or(Ok(()), config::destination::check_links).map_err(Failure::new)?;
    let name = context.required("b")?;
    let file = match (context.get("conf"), store) {
        (Some(path), Some(store)) => Some(OldMasterFile::open(Path::new(path), name, store)?),
        (Some(_), None) => return Err(Failure::new("--conf needs --store")),
        (None, _) => None,
    };
    let promotion = context.admin()?.promotion(name, context.required("shadow")?);
    let promotion = if context.has("force") { promotion.forced() } else { promotion };
    let mut plan = promotion.plan().await?;
    if !plan.promoted {
        if !plan.blockers.is_empty() {
            return Err(Failure::new(plan.blockers.join(" ")));
        }
        plan.warnings.iter().for_each(|warning| context.warn(warning));
        match store {
            Some(store) => check_planned(context, &promotion, store, &plan).await?,
            None => check_forced(context, &plan).await?,
        }
    }
    if !context.has("dry-run") {
        if !plan.promoted {
            let mut log_end = plan.log.end;
            if let Some(store) = store {
                move_producers(context, &promotion, &plan, grace).await?;
                (plan, log_end) = transfer_after_stop(context, &promotion, store, file.as_ref(), plan, wait).await?;
                output::report(format!(
                    "The shadow has the whole log; {} came from the store.",
                    bytes(log_end - plan.log.end)
                ));
            }
            plan = promotion.commit(log_end, wait).await?;
        } else if let Some(file) = &file {
            // The earlier command may have changed another file, or none.
            file.make_slave(free_id(&promotion).await?)?;
        }
        if store.is_some() {
            reject_second_master(context, &plan).await?;
        }
        await_slaves(&promotion, &plan, wait).await?;
    }
    context.emit(&plan, |out| print(context, out, &plan))
}

async fn check_planned(
    context: &Context,
    promotion: &Promotion<'_>,
    store: &Path,
    plan: &PromotionPlan,
) -> Result<(), Failure> {
    if let Some(other) =
        promotion.members().await?.iter().find(|it| it.is_master() && it.address != plan.source_address)
    {
        return Err(Failure::new(format!(
            "the master is {}, but the shadow has copied {}",
            other.address, plan.source_address
        )));
    }
    if plan.source_state == SourceState::Unreachable && !is_source_down(context, plan).await? {
        return Err(Failure::new(format!("the shadow cannot reach {}, which still runs", plan.source_address)));
    }
    promotion.verify_store(store, plan).await?;
    if plan.source_state != SourceState::Master {
        context.warn("the shadow finds no running master, so both brokers are not compared");
        return Ok(());
    }
    let comparison = promotion.compare().await?;
    match comparison.differences.iter().chain(&comparison.errors).next() {
        Some(first) => Err(Failure::new(format!("the comparison is not clean; run `mqadmin compare`. {first}"))),
        None if comparison.without_users.is_empty() => Ok(()),
        None => Err(Failure::new("the shadow lacks the users of the master")),
    }
}

/// A partition can hide the source from the shadow, so this host asks too.
async fn is_source_down(context: &Context, plan: &PromotionPlan) -> Result<bool, Failure> {
    Ok(plan.source_state == SourceState::Unreachable
        && context.admin()?.runtime_stats(&plan.source_address).await.is_err_and(|error| error.is_unreachable()))
}

async fn check_forced(context: &Context, plan: &PromotionPlan) -> Result<(), Failure> {
    let address = &plan.source_address;
    if is_source_down(context, plan).await? {
        return Ok(());
    }
    if !context.has("dry-run") {
        return Err(Failure::new(format!(
            "the source at {address} still runs, so --force is rejected; --store loses nothing"
        )));
    }
    // A drill checks a standby beside its running source.
    context.warn(format_args!(
        "the source at {address} still runs; without --dry-run, --force needs a source that is down"
    ));
    Ok(())
}

async fn move_producers(
    context: &Context,
    promotion: &Promotion<'_>,
    plan: &PromotionPlan,
    grace: Duration,
) -> Result<(), Failure> {
    let name = &plan.broker_name;
    if plan.source_state != SourceState::Master {
        return Ok(());
    }
    if let Some(topic) = promotion.pinned_topics().await?.first() {
        output::report(format!(
            "Producers stay on {name} until it stops, because the topic {topic} is ordered or only there."
        ));
    } else {
        context.admin()?.wipe_write_permission(name).await?.into_values()?;
        output::report(format!("Producers move to other brokers. To cancel, run `mqadmin addWritePerm -b {name}`."));
        tokio::time::sleep(grace).await;
    }
    Ok(())
}

/// Waits until the old master appends nothing more, and transfers its store. Returns the plan of that time and the end of the log.
async fn transfer_after_stop(
    context: &Context,
    promotion: &Promotion<'_>,
    store: &Path,
    file: Option<&OldMasterFile<'_>>,
    mut plan: PromotionPlan,
    wait: Duration,
) -> Result<(PromotionPlan, u64), Failure> {
    if plan.source_state == SourceState::Slave
        && let Some(log_end) = promotion.transfer(store, &plan).await?
    {
        return Ok((plan, log_end));
    }
    let (id, address) = (free_id(promotion).await?, plan.source_address.clone());
    let admin = context.admin()?;
    let boot_time = async || admin.runtime_stats(&address).await.ok()?.boot_timestamp;
    let first_boot_time = boot_time().await;
    file.iter().try_for_each(|file| file.make_slave(id))?;
    output::report(match file {
        Some(file) => format!(
            "{} now has the keys of a slave; to cancel, restore it from {}. Restart the master at {address} now.",
            file.path().display(),
            file.copy_path().display()
        ),
        None => format!(
            "Set brokerRole=SLAVE and brokerId={id} in the configuration file of the master at {address}. Then stop or \
             restart it."
        ),
    });
    let start = Instant::now();
    loop {
        let has_stopped = match plan.source_state {
            SourceState::Master => false,
            SourceState::Slave => true,
            // A master that does not respond may still write, so only its lock proves that it has exited.
            SourceState::Unreachable => !StoreLock::is_held(store),
        };
        if has_stopped {
            // A Java broker rewrites its file with each `updateBrokerConfig`.
            file.iter().try_for_each(|file| file.make_slave(id))?;
            if let Some(log_end) = promotion.transfer(store, &plan).await? {
                return Ok((plan, log_end));
            }
        }
        if start.elapsed() >= wait {
            return Err(Failure::Unhealthy(format!("a broker still runs on {}; repeat the command", store.display())));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        let has_restarted = first_boot_time.zip(boot_time().await).is_some_and(|(first, current)| first != current);
        plan = promotion.plan().await?;
        if has_restarted && is_master(context, &address).await {
            return Err(Failure::new(format!(
                "{address} has restarted as the master, so its own configuration file lacks the keys of a slave. Nothing is \
                 lost; repeat the command with that file as --conf"
            )));
        }
    }
}

/// Returns a `brokerId` for the old master. Consumers that lag read from the id 1, which belongs to an existing slave even
/// while that is down.
async fn free_id(promotion: &Promotion<'_>) -> Result<i64, Failure> {
    Ok(promotion.members().await?.iter().map(|member| member.id).fold(1, i64::max).saturating_add(1))
}

/// Returns whether a broker responds at `address`, and is configured as a master.
async fn is_master(context: &Context, address: &str) -> bool {
    let Ok(admin) = context.admin() else { return false };
    admin.configuration(Server::Broker, address).await.is_ok_and(|keys| {
        keys.get("brokerRole").is_some_and(|role| role != "SLAVE") && keys.get("shadowOf").is_none_or(String::is_empty)
    })
}

async fn reject_second_master(context: &Context, plan: &PromotionPlan) -> Result<(), Failure> {
    let address = &plan.source_address;
    if !is_master(context, address).await {
        return Ok(());
    }
    Err(Failure::new(format!(
        "the shadow is promoted, but {address} runs as a master too. Stop that broker now. Before it starts as a slave, save \
         the messages that it has accepted since the promotion; see docs/shadow.md"
    )))
}

async fn await_slaves(promotion: &Promotion<'_>, plan: &PromotionPlan, wait: Duration) -> Result<(), Failure> {
    let (start, mut reported) = (Instant::now(), 0);
    while let missing @ 1.. = promotion.allow_writes(plan).await? {
        let slaves = counted(missing.unsigned_abs().into(), "more slave");
        let status = format!("the new master needs {slaves} before producers can use it");
        if start.elapsed() >= wait {
            return Err(Failure::Unhealthy(format!("{status}; repeat the command")));
        } else if std::mem::replace(&mut reported, missing) != missing {
            output::report(format!("The shadow is promoted, but {status}. Keep this command running."));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

fn print(context: &Context, out: &mut Out, plan: &PromotionPlan) {
    let (name, shadow) = (&plan.broker_name, context.get("shadow").unwrap_or_default());
    if plan.promoted {
        outln!(out, "{shadow} is the master of {name}.");
    } else {
        outln!(out, "{shadow} can be promoted. Its configuration file would get these keys:");
        plan.keys.iter().for_each(|(key, value)| outln!(out, "  {}", one_line(&format!("{key}={value}"))));
    }
    let is_forced = context.has("force");
    if is_forced {
        let time = time::with_millis(plan.last_store_time);
        outln!(out, "The promotion gives up all that the source stored after {time}.");
    }
    if plan.promoted && is_forced {
        outln!(out, "Running consumer groups skip nothing. Restart consumers with their own offsets from that time.");
        let offset = plan.log.end;
        outln!(out, "Before an old broker of {name} starts again, run there: store-ctl truncate STORE --at {offset}");
    } else if plan.promoted && plan.source_state != SourceState::Slave {
        outln!(out, "Start the old master only with brokerRole=SLAVE. As a slave it lets you switch back.");
    }
}
