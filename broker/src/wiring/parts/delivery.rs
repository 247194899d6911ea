//! Creates the services that append messages: sends, delay levels, the timer and transactions.

use std::sync::Arc;

use super::storage::Storage;
use super::tables::Tables;
use crate::access::quotas::Quotas;
use crate::base::message::delay_levels::DelayLevels;
use crate::base::names;
use crate::metadata::store_origin::StoreOrigin;
use crate::metadata::tables::transaction_counts::TransactionCounts;
use crate::produce::forward::{EscapeBridge, Forwarder, ForwarderParts};
use crate::produce::schedule::{Schedule, ScheduleParts};
use crate::produce::send::{Sender, SenderParts};
use crate::produce::timer::{Timer, TimerParts};
use crate::produce::transaction::{
    CheckService, Checker, CheckerParts, Ending, EndingParts, HalfStates, OpLog, OpLogParts,
};
use crate::wiring::start_error::StartError;

/// The services of sends and of scheduled messages.
pub(super) struct Delivery {
    pub(super) escape: Arc<EscapeBridge>,
    pub(super) forwarder: Arc<Forwarder>,
    pub(super) timer: Option<Arc<Timer>>,
    pub(super) sender: Arc<Sender>,
    pub(super) schedule: Arc<Schedule>,
    pub(super) transactions: Arc<TransactionCounts>,
}

impl Delivery {
    pub(super) fn load(
        tables: &Tables,
        storage: &Storage,
        levels: Arc<DelayLevels>,
        origin: StoreOrigin,
        quotas: Arc<Quotas>,
    ) -> Result<Delivery, StartError> {
        let Tables { dir, identity, config, store_config, stats, topics, groups, clients, static_topics, link, .. } =
            tables;
        let Storage { store, ha, .. } = storage;
        let transactions = Arc::new(TransactionCounts::load(dir)?);
        let escape = Arc::new(EscapeBridge::new(identity.clone(), config.clone(), link.clone()));
        let forwarder = Arc::new(Forwarder::new(ForwarderParts {
            store: store.clone(),
            topics: topics.clone(),
            stats: stats.clone(),
            escape: Some(escape.clone()),
        }));
        let timer = match store_config.load().timer_wheel_enable {
            true => Some(Arc::new(Timer::load(
                dir,
                TimerParts {
                    store_config: store_config.clone(),
                    topics: topics.clone(),
                    store: store.clone(),
                    forwarder: forwarder.clone(),
                },
            )?)),
            false => None,
        };
        let sender = Sender::new(SenderParts {
            config: config.clone(),
            store_config: store_config.clone(),
            topics: topics.clone(),
            static_topics: static_topics.clone(),
            groups: groups.clone(),
            locks: clients.locks.clone(),
            store: store.clone(),
            stats: stats.clone(),
            identity: identity.clone(),
            levels: levels.clone(),
            transactions: transactions.clone(),
            timer: timer.clone(),
            ha: ha.clone(),
            link: link.clone(),
        });
        let sender = Arc::new(sender.with_origin(origin).with_quotas(quotas));
        let schedule = Arc::new(Schedule::load(
            dir,
            ScheduleParts {
                store_config: store_config.clone(),
                store: store.clone(),
                stats: stats.clone(),
                levels,
                forwarder: forwarder.clone(),
            },
        )?);
        Ok(Delivery { escape, forwarder, timer, sender, schedule, transactions })
    }
}

/// The services of transactions. They start at the offsets of their group, so those must be restored.
pub(super) struct Transactions {
    pub(super) ops: Arc<OpLog>,
    pub(super) ending: Arc<Ending>,
    pub(super) checks: Arc<CheckService>,
}

impl Transactions {
    pub(super) fn new(tables: &Tables, storage: &Storage, delivery: &Delivery) -> Transactions {
        let Tables { identity, config, store_config, users, stats, topics, offsets, clients, .. } = tables;
        let Delivery { forwarder, sender, transactions, .. } = delivery;
        let store = &storage.store;
        let half_queue = store.queue_or_create(names::HALF_TOPIC, 0);
        let half_states = Arc::new(HalfStates::new(store.clone(), Checker::position(offsets, &half_queue)));
        let ops = Arc::new(OpLog::new(OpLogParts {
            config: config.clone(),
            topics: topics.clone(),
            store: store.clone(),
            stats: stats.clone(),
            identity: identity.clone(),
        }));
        let ending = Arc::new(Ending::new(EndingParts {
            config: config.clone(),
            store: store.clone(),
            topics: topics.clone(),
            sender: sender.clone(),
            identity: identity.clone(),
            half_states: half_states.clone(),
            ops: ops.clone(),
            counts: transactions.clone(),
        }));
        let checks = Arc::new(CheckService::new(CheckerParts {
            config: config.clone(),
            store_config: store_config.clone(),
            topics: topics.clone(),
            offsets: offsets.clone(),
            producers: clients.producers.clone(),
            users: users.clone(),
            store: store.clone(),
            identity: identity.clone(),
            half_states,
            ops: ops.clone(),
            counts: transactions.clone(),
            forwarder: forwarder.clone(),
        }));
        if !storage.was_killed && !config.load().enable_controller_mode && !identity.role.is_slave() {
            checks.resume_after_shutdown();
        }
        Transactions { ops, ending, checks }
    }
}
