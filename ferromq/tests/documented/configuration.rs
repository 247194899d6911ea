//! Generates the tables of `docs/configuration.md` from the key tables of the crate `config`.

use config::history::{self, Adoption, Rule};
use config::{
    BrokerSetup, Config, ConsoleConfig, ControllerSetup, Effect, Key, ListenerConfig, ListenerPortConfig,
    NamespaceConfig, NamesrvSetup, PlainAclConfig, ProxyConfig, ReplicaGroupConfig, ShadowConfig, ShadowNamesrvConfig,
    TierConfig, environment, unsupported,
};

use crate::page;

const PAGE: &str = "configuration.md";

/// The units that may end the first sentence of a key's documentation, after `, in `.
const UNITS: [&str; 9] = ["ms", "s", "hours", "bytes", "4 KiB pages", "%", "bytes/s", "requests/s", "topics/min"];

/// The keys of a struct with their defaults.
fn rows<C: Config>(defaults: &C) -> Vec<(Key, Option<String>)> {
    C::keys().iter().map(|key| (*key, defaults.get(key.name))).collect()
}

/// Returns the name under which a file sets a key.
fn name(key: &Key) -> &'static str {
    key.setter.unwrap_or(key.name)
}

fn type_cell(key: &Key) -> &'static str {
    match key.java_type {
        "boolean" | "int" | "long" | "double" => key.java_type,
        "String" => "string",
        _ => key.expected,
    }
}

/// Describes the defaults that depend on the machine, so that the page is the same everywhere.
fn default_cell(key: &Key, default: Option<&str>) -> String {
    let described = match (key.name, default) {
        ("brokerName" | "proxyName", _) => "the host name",
        ("brokerIP1" | "brokerIP2", _) => "an address of the machine",
        ("listenPort", _) => "by server",
        ("rocketmqHome", _) => "`$ROCKETMQ_HOME`",
        ("namesrvAddr", _) => "`$NAMESRV_ADDR`",
        (_, None | Some("")) => "",
        (_, Some(value)) => {
            let below_home = value.strip_prefix(&environment::below_home(""));
            return below_home.map_or_else(|| format!("`{value}`"), |path| format!("`~/{path}`"));
        }
    };
    described.to_owned()
}

/// Splits a key's documentation into its unit and the rest.
fn unit_and_description(doc: &str) -> (&'static str, String) {
    let split = |unit| Some((unit, doc.split_once(&format!(", in {unit}."))?));
    let found = UNITS.into_iter().find_map(split);
    found.map_or_else(|| ("", doc.to_owned()), |(unit, (before, after))| (unit, format!("{before}.{after}")))
}

/// Returns the table of the keys that have an effect, in alphabetical order.
fn table(rows: &[(Key, Option<String>)]) -> String {
    let mut rows: Vec<_> = rows.iter().filter(|(key, _)| key.effect != Effect::Inert).collect();
    rows.sort_by_key(|(key, _)| name(key).to_lowercase());
    let mut table =
        "| key | type | default | unit | change | description |\n| --- | --- | --- | --- | --- | --- |\n".to_owned();
    for (key, default) in rows {
        let (unit, description) = unit_and_description(key.doc);
        let change = if key.effect == Effect::Dynamic { "live" } else { "restart" };
        let default = default_cell(key, default.as_deref());
        table += &format!("| `{}` | {} | {default} | {unit} | {change} | {description} |\n", name(key), type_cell(key));
    }
    table
}

/// Returns the keys of one server that have no effect and do not stop its startup, in alphabetical order.
fn ignored(tables: &[&Vec<(Key, Option<String>)>], shared: &[(Key, Option<String>)]) -> Vec<&'static str> {
    let keys = || tables.iter().flat_map(|rows| rows.iter()).map(|(key, _)| key);
    let has_effect = |wanted: &str| {
        let mut all = keys().chain(shared.iter().map(|(key, _)| key));
        all.any(|key| name(key) == wanted && key.effect != Effect::Inert)
    };
    let stops_startup = |wanted: &str| unsupported::KEYS.iter().any(|row| row.key == wanted);
    let mut names: Vec<_> = keys().map(name).filter(|name| !has_effect(name) && !stops_startup(name)).collect();
    names.sort_by_key(|name| name.to_lowercase());
    names
}

fn list(heading: &str, names: &[&str]) -> String {
    let lines = names.chunks(3).map(|line| format!("`{}`", line.join("`, `")));
    format!("**{heading}:**\n{}\n\n", lines.collect::<Vec<_>>().join(",\n"))
}

fn unsupported_table() -> String {
    let mut table = "| setting | if the server started | what to do |\n| --- | --- | --- |\n".to_owned();
    for row in unsupported::KEYS {
        table += &format!("| `{}={}` | {} | {} |\n", row.key, row.value.unwrap_or("..."), row.reason, row.remedy);
    }
    table
}

fn history_table() -> String {
    let range = |min: f64, max: f64| {
        if max >= f64::from(i32::MAX) { format!("at least {min}") } else { format!("{min} to {max}") }
    };
    let mut table = "| key or option | rule |\n| --- | --- |\n".to_owned();
    for row in history::TABLE {
        let rule = match row.rule {
            Rule::Default { since, old, adoption, meaning } => {
                let advice = match adoption {
                    Adoption::Inherited => " **A store from RocketMQ 4 keeps that value.**",
                    Adoption::ForRollback => " **Set that value while you plan a rollback.**",
                    _ => "",
                };
                format!("Before {since}: `{old}`. {meaning}{advice}")
            }
            Rule::DefaultPath { since, old } => {
                format!("Before {since}: `~/{old}`. Set the key if your store is elsewhere.")
            }
            Rule::Renamed { since, to } => {
                format!("{since} renamed it to `{to}`. The old name applies only to an older store.")
            }
            Rule::Removed { since, .. } => format!("{since} removed it."),
            Rule::Range(min, max) => format!("Its range is {}.", range(min, max)),
            Rule::NumericProperty(min, max) => format!("It applies, and its range is {}.", range(min, max)),
            Rule::IgnoredProperty(reason) => format!("It has no effect: {reason}."),
            Rule::Property => "It applies.".to_owned(),
            rule => panic!("the manual has no text for {rule:?}"),
        };
        table += &format!("| `{}{}` | {rule} |\n", if row.name.contains('.') { "-D" } else { "" }, row.name);
    }
    table
}

#[test]
fn the_configuration_reference_is_current() {
    let (setup, controller_setup) = (BrokerSetup::default(), ControllerSetup::default());
    let namespaces = rows(&NamespaceConfig::default());
    let broker = [
        rows(&setup.broker),
        rows(&ReplicaGroupConfig::default()),
        rows(&ListenerConfig::default()),
        rows(&ShadowConfig::default()),
        namespaces.clone(),
    ]
    .concat();
    let (store, auth) = (rows(&setup.store), [rows(&setup.auth), rows(&PlainAclConfig::default())].concat());
    let tier = rows(&TierConfig::default());
    let network = [rows(&setup.netty_server), rows(&setup.netty_client)].concat();
    let namesrv = [
        rows(&NamesrvSetup::default().namesrv),
        rows(&ListenerPortConfig::default()),
        rows(&ShadowNamesrvConfig::default()),
    ]
    .concat();
    let controller = [rows(&controller_setup.controller), rows(&controller_setup.jraft)].concat();
    let proxy = [rows(&ProxyConfig::default()), namespaces].concat();
    let ignored = [
        ("Broker", ignored(&[&broker, &auth], &network)),
        ("Store", ignored(&[&store], &network)),
        ("Tiered storage", ignored(&[&tier], &[])),
        ("Name server", ignored(&[&namesrv], &network)),
        ("Controller", ignored(&[&controller], &network)),
        ("Network", ignored(&[&network], &[])),
        ("Proxy", ignored(&[&proxy], &[])),
    ];
    let parts = [
        ("broker", table(&broker)),
        ("store", table(&store)),
        ("tier", table(&tier)),
        ("auth", table(&auth)),
        ("quotas", table(&rows(&setup.quotas))),
        ("console", table(&rows(&ConsoleConfig::default()))),
        ("namesrv", table(&namesrv)),
        ("controller", table(&controller)),
        ("proxy", table(&proxy)),
        ("network", table(&[network, rows(&setup.protection)].concat())),
        ("tls", table(&[rows(&setup.tls), rows(&config::PeerConfig::default())].concat())),
        ("history", history_table()),
        ("unsupported", unsupported_table()),
        ("ignored", ignored.iter().map(|(heading, names)| list(heading, names)).collect()),
    ];
    page::assert_current(PAGE, &parts);

    // A key that gets an effect must leave the handwritten table of ignored keys, too.
    let text = page::read(PAGE);
    let (_, section) = text.split_once("\n## Ignored keys\n").unwrap();
    let first_cells = section.lines().filter_map(|line| line.strip_prefix("| ")?.split(" | ").next());
    let named: Vec<_> = first_cells.flat_map(|cell| cell.split('`').skip(1).step_by(2)).collect();
    assert!(!named.is_empty());
    for key in named {
        assert!(ignored.iter().any(|(_, names)| names.contains(&key)), "docs/{PAGE}: {key} is not ignored");
    }
}

#[test]
fn a_unit_moves_to_its_column() {
    assert_eq!(unit_and_description("Tick, in ms. At most 1000."), ("ms", "Tick. At most 1000.".to_owned()));
    assert_eq!(unit_and_description("Rate, in bytes/s."), ("bytes/s", "Rate.".to_owned()));
    assert_eq!(unit_and_description("Kept, in short."), ("", "Kept, in short.".to_owned()));
}
