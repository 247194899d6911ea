//! Applies the rules of `mqbroker --check` and [`config::history`] to the configuration that a Java broker reports.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::Path;

use auth::PlainAclDocument;
use config::history::{Adoption, Rule, TABLE};
use config::load::{self, LoadError, Reason};
use config::properties::Properties;
use config::safe_defaults::SafeDefault;
use config::{BrokerSetup, Config, JavaVersion, MessageStoreConfig, unsupported};

use super::{AdvisedKey, Assessment};
use crate::Entries;
use crate::diagnosis::units::percent;

/// A Java broker.
pub(super) struct Source<'a> {
    pub(super) version: JavaVersion,
    pub(super) keys: &'a Entries<String>,
    /// The number of registered brokers in its replica group.
    pub(super) replicas: usize,
}

impl Assessment {
    fn advise(&mut self, key: &str, value: &str, reason: impl Into<String>) {
        self.keys.push(AdvisedKey { line: format!("{key}={value}"), reason: reason.into() });
    }
}

impl Source<'_> {
    pub(super) fn value(&self, key: &str) -> &str {
        self.keys.get(key).map_or("", |value| value.trim())
    }

    pub(super) fn is_on(&self, key: &str) -> bool {
        self.value(key).eq_ignore_ascii_case("true")
    }

    pub(super) fn store_kind(&self) -> &'static str {
        match () {
            () if self.is_on("enableDLegerCommitLog") => "DLedger",
            () if self.value("storeType").contains("RocksDB") || self.value("configManagerVersion") == "v2" => {
                "RocksDB"
            }
            () if self.value("messageStorePlugIn").contains("Tiered") => "files and tiered storage",
            () => "files",
        }
    }

    pub(super) fn procedure(&self) -> &'static str {
        match () {
            () if self.is_on("enableDLegerCommitLog") => {
                "Convert the leader's store, and restart the group: docs/migration.md#from-dledger"
            }
            () if self.is_on("enableControllerMode") => {
                "Replace one replica at a time, the master last: docs/migration.md#from-java-controllers"
            }
            () if self.replicas > 1 => {
                "Replace the slaves, and then the master: docs/migration.md#from-a-master-with-slaves"
            }
            () => "Stop the broker, and start FerroMQ on its store: docs/migration.md#from-a-single-broker",
        }
    }

    pub(super) fn judge_configuration(&self, found: &mut Assessment) {
        if self.version < JavaVersion::OLDEST {
            found.blockers.push(format!("FerroMQ supports migrations from RocketMQ {} on.", JavaVersion::OLDEST));
        }
        let rejections = self.keys.iter().filter_map(|(key, value)| unsupported::check_change(key, value).err());
        found.blockers.extend(rejections.map(|rejection| rejection.to_string()));
        // Java lists a key without a value as an empty text.
        let entries = self.keys.iter().filter(|(_, value)| !value.is_empty());
        let file: Properties = entries.map(|(key, value)| (key.to_owned(), value.clone())).collect();
        let BrokerSetup { broker, store, netty_server, netty_client, auth, protection, tls, .. } =
            &mut BrokerSetup::default();
        match load::parse(
            Path::new(""),
            &file.to_bytes(),
            &mut [broker, store, netty_server, netty_client, auth, protection, tls],
        ) {
            // The list has every default, so only `--check` can tell which ignored keys the operator has set.
            Ok((_, warnings)) => found.notes.extend(warnings.into_iter().filter_map(|warning| match warning.reason {
                Reason::Blank { counts } => Some(format!("{}: {counts}.", warning.key)),
                _ => None,
            })),
            Err(LoadError::Value { source, .. }) => found.blockers.push(source.to_string()),
            Err(error) => found.blockers.push(error.to_string().split_once(": ").unwrap_or_default().1.to_owned()),
        }
        TABLE.iter().for_each(|row| self.judge_change(row.name, row.rule, found));
        self.judge_defaults(found);
    }

    /// FerroMQ's name servers, controllers and masters admit a broker with a public address only if they list it.
    pub(super) fn judge_address(&self, found: &mut Assessment) {
        let keys = if self.replicas > 1 { &["brokerIP1", "brokerIP2"][..] } else { &["brokerIP1"] };
        let addresses = keys.iter().filter_map(|key| self.value(key).trim_matches(['[', ']']).parse::<IpAddr>().ok());
        for address in BTreeSet::from_iter(addresses.filter(|address| !config::is_private(*address))) {
            found.notes.push(format!(
                "{address} is a public address. If the broker connects from there, FerroMQ's name servers, controllers and \
                 masters on other machines reject it. Give them the line haAddresses=default,{address} with all such brokers. \
                 A tool or dashboard at a public address needs a user, or adminAddresses."
            ));
        }
    }

    /// Java lists every key, so only a value that is not its default is known to be stated.
    fn judge_defaults(&self, found: &mut Assessment) {
        let mut setup = BrokerSetup::default();
        for (key, value) in self.keys.iter() {
            // An invalid value is a blocker already.
            if SafeDefault::of(key).is_some_and(|row| row.java_default == value.trim()) {
                _ = (setup.broker.set_default(key, value), setup.store.set_default(key, value));
            } else {
                _ = (setup.broker.set(key, value), setup.store.set(key, value));
            }
        }
        if self.version < JavaVersion::V5 {
            setup.inherit_from_version_4();
        }
        found.notes.extend(setup.safe_default_notes().iter().map(|note| format!("Safe defaults: {note}.")));
        found.notes.push(
            "Safe defaults: `mqbroker --check` shows which of Java's defaults broker.conf states. Java's \
             updateBrokerConfig writes all of them into that file."
                .to_owned(),
        );
    }

    fn judge_change(&self, key: &str, rule: Rule, found: &mut Assessment) {
        let value = self.value(key);
        match rule {
            _ if key == "inSyncReplicas"
                && (self.value("brokerRole") != "SYNC_MASTER" || self.is_on("enableDLegerCommitLog")) => {}
            _ if key == "storePathEpochFile" && !self.is_on("enableControllerMode") => {}
            Rule::Default { since, old, adoption, meaning } if self.version < since => match adoption {
                // RocketMQ 4 ignores this line, but FerroMQ would apply it.
                _ if (key, value) == ("inSyncReplicas", "1") => found.advise(key, old, meaning),
                _ if !value.is_empty() && value != old => {}
                Adoption::Inherited if self.version < JavaVersion::V5 => {
                    found.notes.push(format!("FerroMQ applies {key}={old} to this store by itself. {meaning}"));
                }
                Adoption::Inherited => found.advise(key, old, meaning),
                Adoption::ForRollback if value.is_empty() => {
                    found.advise(key, old, format!("Keep it while you plan a rollback. {meaning}"))
                }
                _ => {}
            },
            Rule::Renamed { since, to }
                if self.version < since
                    && MessageStoreConfig::default().get(to).is_some_and(|it| it != value)
                    && !value.is_empty() =>
            {
                found.advise(to, value, format!("It is the new name of {key}."));
            }
            Rule::DefaultPath { since, old }
                if self.version < since
                    && Path::new(value).ends_with(old)
                    && Path::new(value).parent() != Some(Path::new(self.value("storePathRootDir"))) =>
            {
                found.advise(key, value, "Today's default is in storePathRootDir, where this broker does not have it.");
            }
            _ => {}
        }
    }

    pub(super) fn judge_disk(&self, usage: Option<f64>, found: &mut Assessment) {
        let mut store = MessageStoreConfig::default();
        // RocketMQ 4 does not list this key, and the default then stays.
        let _ = store.set("diskSpaceCleanForciblyRatio", self.value("diskSpaceCleanForciblyRatio"));
        let limit = store.disk_clean_forcibly_level();
        if let Some(usage) = usage.filter(|usage| *usage > limit && self.is_on("cleanFileForciblyEnable")) {
            found.blockers.push(format!(
                "The disk is {} full, and above {} FerroMQ deletes the oldest messages at any age, or rejects sends \
                 to keep unread ones. Free some space, or give FerroMQ the broker's -Drocketmq.broker.diskSpaceCleanForciblyRatio.",
                percent(usage),
                percent(limit)
            ));
        }
    }

    /// `document` is `None` if the broker's version cannot list its accounts.
    pub(super) fn judge_plain_acl(&self, document: Option<PlainAclDocument>, found: &mut Assessment) {
        let Some(document) = document else {
            return found
                .notes
                .push("The broker cannot list its ACL 1.0 files. `mqbroker --check` reads them.".to_owned());
        };
        match document.convert() {
            Ok((_, warnings)) => found.notes.extend(warnings.iter().map(|warning| format!("ACL 1.0: {warning}."))),
            Err(error) => found.blockers.push(format!("ACL 1.0: {error}.")),
        }
        found.notes.extend(document.rejected_requests().iter().map(|sentence| format!("ACL 1.0: {sentence}.")));
        let of_accounts = document.accounts.iter().filter_map(|account| {
            let pattern = account.white_remote_address.as_ref().filter(|pattern| !pattern.trim().is_empty())?;
            Some(format!("{pattern} ({})", account.access_key))
        });
        found.allowlist = document.global_allowlist.iter().cloned().chain(of_accounts).collect();
        found.accounts = Some(document.accounts.len());
        if !found.allowlist.is_empty() && !self.is_on("aclAllowlistEnabled") {
            found.advise(
                "aclAllowlistEnabled",
                "true",
                "Without it, the clients in the IP allowlists need a signature. If they are all slaves, list them in \
                 haAddresses instead.",
            );
        }
        const CREDENTIALS: &str = "innerClientAuthenticationCredentials";
        if self.replicas > 1 && self.value(CREDENTIALS).is_empty() {
            let value = r#"{"accessKey":"ADMIN","secretKey":"PASSWORD"}"#;
            found.advise(
                CREDENTIALS,
                value,
                "The brokers of a replica group sign their requests to each other with this admin account.",
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn judge([major, minor, patch]: [u8; 3], lines: &str) -> (Vec<String>, String) {
        let keys = lines
            .split(' ')
            .filter_map(|line| line.split_once('='))
            .map(|(key, value)| (key, value.to_owned()))
            .collect();
        let (source, mut found) = (
            Source { version: JavaVersion::new(major, minor, patch), keys: &keys, replicas: 1 },
            Assessment::default(),
        );
        source.judge_configuration(&mut found);
        source.judge_disk(Some(0.88), &mut found);
        (found.keys.into_iter().map(|key| key.line).collect(), found.blockers.concat())
    }

    #[test]
    fn the_keys_to_add_depend_on_the_version() {
        let old = "brokerRole=SYNC_MASTER inSyncReplicas=1 storePathRootDir=/data storePathCommitLog=/home/mq/store/commitlog \
                   mapedFileSizeCommitLog=1073741824 mapedFileSizeConsumeQueue=300000 transactionCheckInterval=60000";
        let of_4_4 = [
            "inSyncReplicas=2",
            "timerWheelEnable=false",
            "storePathCommitLog=/home/mq/store/commitlog",
            "mappedFileSizeConsumeQueue=300000",
        ];
        assert_eq!(judge([4, 4, 0], old).0, of_4_4);
        assert_eq!(judge([4, 9, 7], old).0, of_4_4[..2]);
        assert_eq!(judge([5, 0, 0], old).0, ["transactionCheckInterval=60000", "transactionOpMsgMaxSize=0"]);
        assert_eq!(judge([5, 1, 4], old), Default::default());
    }

    #[test]
    fn each_public_address_that_a_broker_connects_from_gets_its_line() {
        let notes = |first: &str, second: &str, replicas| {
            let keys = [("brokerIP1", first.to_owned()), ("brokerIP2", second.to_owned())].into_iter().collect();
            let mut found = Assessment::default();
            Source { version: JavaVersion::V5, keys: &keys, replicas }.judge_address(&mut found);
            found.notes
        };
        assert_eq!([notes("10.0.0.1", "9.9.9.9", 1), notes("mq", "fd00::1", 2)], [[""; 0]; 2]);
        assert!(notes("10.0.0.1", "9.9.9.9", 2)[0].contains("haAddresses=default,9.9.9.9 "));
        assert_eq!(notes("[2001:db8::1]", "2001:db8::1", 2).len(), 1);
    }

    #[test]
    fn safe_defaults_and_unsafe_values_are_named() {
        let notes = |version| {
            let lines = [
                ("brokerRole", "SYNC_MASTER"),
                ("flushDiskType", "ASYNC_FLUSH"),
                ("flushCommitLogLeastPages", "4"),
                ("fileReservedTime", "48"),
            ];
            let keys = lines.into_iter().map(|(key, value)| (key, value.to_owned())).collect();
            let mut found = Assessment::default();
            Source { version, keys: &keys, replicas: 2 }.judge_configuration(&mut found);
            found.notes.join("\n")
        };
        let current = notes(JavaVersion::new(5, 5, 0));
        for line in ["flushDiskType=ASYNC_FLUSH", "flushCommitLogLeastPages=4", "inSyncReplicas=1"] {
            assert!(current.contains(&format!("{line} restores Java's behaviour")), "{line} in {current}");
        }
        assert!(current.contains("fileReservedTime=48 is stated") && !current.contains("allAck"), "{current}");
        assert!(!notes(JavaVersion::new(4, 9, 7)).contains("inSyncReplicas=1"));
    }

    #[test]
    fn what_stops_startup_or_deletes_messages_is_a_blocker() {
        for (line, blocker) in [
            ("enableDLegerCommitLog=true", "store-ctl from-dledger"),
            ("flushDiskTyp=ASYNC_FLUSH", "did you mean flushDiskType"),
            ("deleteWhen=4am", "expected hours"),
            ("cleanFileForciblyEnable=true", "deletes the oldest messages"),
        ] {
            assert!(judge([4, 9, 7], line).1.contains(blocker), "{line}");
        }
    }
}
