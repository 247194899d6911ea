//! With several masters, a client sees the same in every layout.

/// Runs an async function with a layout as one test for each layout. Those with load balancers need `--full`.
macro_rules! in_every_layout {
    ($test:ident) => {
        in_every_layout!($test: direct Direct, first_broker FirstBroker, proxy Proxy);
    };
    ($test:ident with load balancers) => {
        in_every_layout!($test: direct Direct, first_broker FirstBroker, proxy Proxy,
            #[ignore = "slow"] nginx Nginx, #[ignore = "slow"] haproxy HaProxy);
    };
    ($test:ident: $($(#[$attribute:meta])* $name:ident $layout:ident),*) => {
        mod $test {$(
            #[tokio::test(flavor = "multi_thread")]
            $(#[$attribute])*
            async fn $name() {
                super::$test($crate::layouts::site::Layout::$layout).await;
            }
        )*}
    };
}

mod broadcast;
mod decisions;
mod failing_messages;
mod faults;
mod go_sdk;
mod gone_messages;
mod identity;
mod lite_topics;
mod model;
mod namespaces;
mod order;
mod outages;
mod passwords;
mod receives;
mod retirement;
mod site;
mod traces;
