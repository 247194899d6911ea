//! The controllers, as the brokers report them. The console itself connects to no controller.

use admin::snapshot::Snapshot;
use maud::Html;
use remoting::body::controllers::{ControllerReport, ControllerState};

use crate::request::Request;
use crate::ui::{self, Column, Table, Tone};

/// Returns nothing for a cluster without controllers.
pub(super) fn card(request: &Request, snapshot: &Snapshot) -> Html {
    let controllers = snapshot.controllers();
    if controllers.is_empty() {
        return Html::default();
    }
    let state = |controller: &ControllerReport| match controller.state {
        ControllerState::Leader => ui::badge(Tone::Good, "Leader"),
        ControllerState::Follower => ui::badge(Tone::Neutral, "Follower"),
        ControllerState::Unreachable => ui::badge(Tone::Critical, "Unreachable"),
        ControllerState::Unknown => ui::unknown(),
    };
    let table = Table::new(controllers)
        .prefix("controller-")
        .column(Column::text("Address", |controller: &ControllerReport| controller.address.clone()))
        .column(Column::text("Id", |controller: &ControllerReport| ui::or_unknown(controller.id.as_ref())))
        .column(Column::text("State", state));
    ui::card("Controllers", table.render(request))
}
