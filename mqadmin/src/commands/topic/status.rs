//! Shows the offsets of a topic's queues.

use admin::time;
use admin::topics::QueueStats;

use super::TOPIC;
use crate::{Command, Context, Failure, Opt, java};

pub(super) const TOPIC_STATUS: Command =
    Command::query("topicStatus", "Shows the offsets of a topic's queues", |context| Box::pin(status(context)))
        .options(&[
            TOPIC,
            Opt::value("c", "cluster", "asks the brokers of this cluster, or of a light queue's parent topic"),
        ]);

async fn status(context: &Context) -> Result<(), Failure> {
    let topic = context.required("t")?;
    let stats = context.admin()?.topic_stats_via(topic, context.get("c").unwrap_or(topic)).await?;
    context.emit_partial(
        &stats,
        |out, stats| {
            let mut rows: Vec<_> = stats.queues.iter().chain(&stats.logical_queues).collect();
            rows.sort_by_key(|row| &row.queue);
            outln!(
                out,
                "{:<32}  {:<4}  {:<20}  {:<20}    #Last Updated",
                "#Broker Name",
                "#QID",
                "#Min Offset",
                "#Max Offset"
            );
            for QueueStats { queue, offsets } in rows {
                let updated = Some(offsets.last_update_timestamp).filter(|time| *time > 0).map(time::with_millis);
                let (broker, updated) = (java::front(&queue.broker, 32), updated.unwrap_or_default());
                let (id, min, max) = (queue.queue_id, offsets.min_offset, offsets.max_offset);
                outln!(out, "{broker:<32}  {id:<4}  {min:<20}  {max:<20}    {updated}");
            }
        },
        |out, stats| outln!(out, "\nTopic Put TPS: {}", java::double(stats.put_rate)),
    )
}
