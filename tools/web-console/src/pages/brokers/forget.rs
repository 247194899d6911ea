//! Forgets the brokers of a replica group that are gone for good. Until then they fail every change that may concern them.

use admin::access::Operation;
use admin::snapshot::BrokerState;
use maud::{Html, html};

use crate::action::Done;
use crate::request::Request;
use crate::response::Failure;
use crate::ui::{self, Tone, Url, form};

/// Offers the action for a broker that no name server lists.
pub(super) async fn offer(request: &Request, broker: &BrokerState) -> Html {
    if broker.missing_since.is_none() || !request.may(Operation::ChangeBroker).await {
        return html! {};
    }
    let button = html! { (form::hidden("name", &broker.name)) button.button type="submit" { "Forget" } };
    ui::notice(
        Tone::Info,
        html! {
            p { "If you have retired this broker, let the console forget the absent brokers of " (broker.name) "." }
            (form::post(request, "/broker/forget", button))
        },
    )
}

pub(super) async fn apply(request: &Request) -> Result<Done, Failure> {
    let name = request.required("name")?;
    // All users share the list, and no broker sees this action.
    if !request.may(Operation::ChangeBroker).await {
        return Err(Failure::forbidden("To forget a broker, your user needs the permission Update on the cluster."));
    }
    request.admin().forget_absent_brokers(name);
    let result = format!(
        "The console has forgotten the absent brokers of {name}. Those that the controllers know stay until you remove \
         them with cleanBrokerMetadata."
    );
    Ok(Done::new(result, Url::new("/brokers")))
}
