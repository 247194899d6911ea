//! Creates the services that read messages: pulls and pops. It also recovers the positions of the groups.

use std::sync::Arc;
use std::time::Duration;

use program::off_worker;

use super::delivery::Delivery;
use super::peers::Peers;
use super::storage::Storage;
use crate::consume::offset_reuse;
use crate::consume::pop::order::OrderedQueues;
use crate::consume::pop::revive::ReviveService;
use crate::consume::pop::revive_log::ReviveLog;
use crate::consume::pop::{Popper, PopperParts};
use crate::consume::pull::Puller;
use crate::consume::pull::cold_limits::ColdControl;
use crate::metadata::tables::Tables;
use crate::wiring::start_error::StartError;

/// The longest wait of a save of the consumer offsets for the flush of the log.
const FLUSH_LIMIT: Duration = Duration::from_secs(10);

/// The services of consumers.
pub(super) struct Consumption {
    pub(super) cold: Arc<ColdControl>,
    pub(super) puller: Arc<Puller>,
    pub(super) popper: Arc<Popper>,
    pub(super) revival: Option<Arc<ReviveService>>,
}

impl Consumption {
    pub(super) fn load(
        tables: &Arc<Tables>,
        peers: &Peers,
        storage: &Storage,
        delivery: &Delivery,
    ) -> Result<Consumption, StartError> {
        let Tables { dir, identity, config, store_config, offsets, .. } = &**tables;
        let Peers { filters, clients, other_masters, .. } = peers;
        let Storage { store, ha, was_killed, hides_rest, .. } = storage;
        let Delivery { escape, forwarder, timer, sender, .. } = delivery;
        let cold = Arc::new(ColdControl::new(config.clone(), store_config.clone()));
        let inherited = ha.controller_mode().map(|controller_mode| controller_mode.inherited_tail());
        let puller = Arc::new(Puller::new(
            tables.clone(),
            store.clone(),
            other_masters.clone(),
            clients,
            filters.clone(),
            cold.clone(),
            inherited.unwrap_or_default(),
        ));
        let revive_queues = config.load().revive_queue_num;
        let revive_log = Arc::new(ReviveLog::new(identity.clone(), sender.clone(), revive_queues));
        let weak_store = Arc::downgrade(store);
        offsets.set_barrier(move || {
            let Some(store) = weak_store.upgrade() else { return Ok(()) };
            off_worker(|| store.sync_log(FLUSH_LIMIT)).map_err(|_| store.appended())
        });
        offsets.take_ahead(store.log_range().end);
        let services = PopperParts {
            filters: filters.clone(),
            sender: sender.clone(),
            order: OrderedQueues::load(dir)?,
            consumers: clients.consumers.clone(),
            rate_limiters: puller.rate_limiters().clone(),
        };
        let popper = Popper::new(tables.clone(), store.clone(), services, revive_log.clone(), *was_killed);
        offsets.set_snapshot_source(Arc::downgrade(&popper));
        if !hides_rest {
            popper.restore_offsets();
        }
        if !identity.role.is_slave() {
            offset_reuse::take_over(&store_config.load(), store, offsets);
        } else if ha.controller_mode().is_none() {
            // An operator may promote this slave while it lags.
            offset_reuse::note_loss(&store_config.load());
        }
        let revival = timer.clone().map(|timer| {
            Arc::new(ReviveService::new(
                tables.clone(),
                store.clone(),
                revive_log,
                popper.clone(),
                timer,
                forwarder.clone(),
                escape.clone(),
            ))
        });
        Ok(Consumption { cold, puller, popper, revival })
    }
}
