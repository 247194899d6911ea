//! `drain -t`: begins or cancels the move of one topic.

use std::num::NonZeroU16;
use std::time::Duration;

use admin::diagnosis::units::counted;
use admin::topic_move::{KeyOrder, MovePlan};

use crate::{Context, Failure, output};

fn key_order(context: &Context) -> KeyOrder {
    if context.has("force") { KeyOrder::MayBreak } else { KeyOrder::Keep }
}

/// Begins the move of a topic from `source`, unless that has begun.
pub(super) async fn start(context: &Context, source: &str, topic: &str, grace: Duration) -> Result<(), Failure> {
    let target = context.required("to")?;
    let queues = context.positive("queues", NonZeroU16::MAX)?.map(|queues| queues.get().into());
    let plan = context.admin()?.plan_move(topic, [source, target], queues, key_order(context)).await?;
    carry_out(context, &plan, grace).await?;
    if !plan.has_begun {
        output::report(format!("{topic} now has {} on {target}", counted(plan.queues.unsigned_abs().into(), "queue")));
    }
    Ok(())
}

/// Lets `source` accept the topic's messages again. Returns whether the topic has moved back for that.
pub(super) async fn cancel(context: &Context, source: &str, topic: &str, grace: Duration) -> Result<bool, Failure> {
    let Some(plan) = context.admin()?.cancel_move(topic, source, key_order(context)).await? else { return Ok(false) };
    carry_out(context, &plan, grace).await.map(|()| true)
}

async fn carry_out(context: &Context, plan: &MovePlan, grace: Duration) -> Result<(), Failure> {
    let admin = context.admin()?;
    if !plan.has_begun {
        if !plan.is_exclusive {
            context.warn("other brokers accept the topic too, so keys may overtake their unread messages");
        }
        admin.prepare_move(plan).await?;
        if plan.has_broadcast_group {
            output::report(format!("waiting {grace:?}, so that broadcasting consumers find the new queues first"));
            tokio::time::sleep(grace).await;
        }
    }
    // It is repeated for a running move, whose start may not have reached the disk or the replicas.
    Ok(admin.begin_move(plan, grace).await?)
}
