//! `broker.conf` and `namesrv.conf`.

use std::path::Path;

use config::properties::Properties;
use config::{BrokerSetup, NamesrvSetup, load};

use super::{Outcome, Read};

pub(super) const TOKENS: &[&[u8]] = &[
    b"\n",
    b"\r",
    b"\\\n",
    b"\\u0041",
    b"\\u",
    b"=",
    b":",
    b" ",
    b"#",
    b"!",
    b"\\",
    b"true",
    b"-1",
    b"2147483648",
    b"listenPort=",
    b"brokerRole=SLAVE\n",
    b"namesrvAddr=",
    b"maxMessageSize=",
];

pub(super) fn broker() -> Read {
    Box::new(|input| {
        rewrite(input);
        let mut setup = BrokerSetup::default();
        load::parse(
            Path::new("broker.conf"),
            input,
            &mut [
                &mut setup.broker,
                &mut setup.netty_server,
                &mut setup.netty_client,
                &mut setup.store,
                &mut setup.auth,
            ],
        )
        .map_err(|error| error.to_string())?;
        setup.complete().map_err(|error| error.to_string())?;
        setup.print(true);
        Ok(())
    })
}

pub(super) fn namesrv() -> Read {
    Box::new(|input| -> Outcome {
        let mut setup = NamesrvSetup::default();
        load::parse(
            Path::new("namesrv.conf"),
            input,
            &mut [
                &mut setup.namesrv,
                &mut setup.netty_server,
                &mut setup.netty_client,
                &mut setup.controller,
                &mut setup.jraft,
            ],
        )
        .map_err(|error| error.to_string())?;
        setup.print();
        Ok(())
    })
}

/// Changes a key as a remote update does. Other keys must keep their values, and the new value must read as it
/// was given.
fn rewrite(input: &[u8]) {
    let Ok(mut properties) = Properties::parse(input) else { return };
    let Some(value) = properties.entries().last().map(|entry| entry.value.clone()) else { return };
    let before = properties.clone();
    properties.set("another key", &value);
    let after = Properties::parse(&properties.to_bytes()).expect("what was written can be read");
    assert_eq!(after.get("another key"), Some(value.as_str()));
    for entry in before.entries().filter(|entry| entry.key != "another key") {
        assert_eq!(after.get(&entry.key), before.get(&entry.key));
    }
}

pub(super) fn broker_files() -> Vec<Vec<u8>> {
    vec![
        b"brokerClusterName = C\nbrokerName=b\\u0041\nbrokerId=0\nnamesrvAddr=127.0.0.1:9876;h:1\n# c\nflushDiskType=SYNC_FLUSH\n"
            .into(),
        b"brokerRole: SLAVE\r\nbrokerId 1\r\nmessageDelayLevel=1s \\\n  5s\nlistenPort=10911\ndeleteWhen=04\nunknown=1".into(),
    ]
}

pub(super) fn namesrv_files() -> Vec<Vec<u8>> {
    vec![b"listenPort=9876\nkvConfigPath=/tmp/kv.json\norderMessageEnable=true\n!x\nclusterTest false\n".into()]
}
