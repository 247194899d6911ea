//! Records of the log, bodies of batches, and properties of messages.

use broker::message::properties::{Known, Properties};
use store::record::{Entry, RecordView, batch};

use super::{Outcome, Read};

pub(super) fn record() -> Read {
    Box::new(|input| match Entry::read(input) {
        Ok(Entry::Record(view)) => {
            look(&view);
            Ok(())
        }
        Ok(Entry::Blank(_)) => Ok(()),
        Err(error) => Err(error.to_string()),
    })
}

/// Reads every part.
fn look(view: &RecordView<'_>) {
    let parts = view.body().len() + view.topic().len() + view.property_bytes().len();
    assert!(parts < view.size());
    let _ = (view.born_host(), view.store_host(), view.reconsume_times(), view.prepared_transaction_offset());
    let _ = (view.tags_code(), view.keys(), view.uniq_key(), view.body_crc_fits(), view.property_crc_fits());
}

pub(super) fn batch() -> Read {
    Box::new(|input| {
        let mut inner = Vec::new();
        let read = batch::read(input, &mut inner);
        let counted = batch::count(input);
        if let (Ok(()), Ok(count)) = (&read, &counted) {
            assert_eq!(inner.len(), *count);
        }
        read.map_err(|error| error.to_string())
    })
}

/// Normalizes the properties of a client; normalizing them again must change nothing.
pub(super) fn properties() -> Read {
    let (mut once, mut twice) = (Properties::default(), Properties::default());
    Box::new(move |input| -> Outcome {
        once.fill(&[], |out| out.extend_from_slice(input));
        twice.fill(&[], |out| out.extend_from_slice(once.as_bytes()));
        assert_eq!(once.as_bytes(), twice.as_bytes());
        for known in [Known::Keys, Known::Tags, Known::Delay, Known::RealTopic] {
            assert_eq!(once.get(known), twice.get(known));
        }
        once.remove(Known::Keys);
        once.put(Known::Delay, b"3");
        once.copy(Known::Tags, Known::Keys);
        assert_eq!(once.get(Known::Delay), Some(&b"3"[..]));
        Ok(())
    })
}

pub(super) fn property_texts() -> Vec<Vec<u8>> {
    let text = "KEYS\x01a b\x02TAGS\x01T\x02WAIT\x01true\x02DELAY\x013\x02UNIQ_KEY\x017F000001\x02user\x01value\x02";
    vec![text.into(), text.trim_end_matches('\x02').into(), "a\x01\x02\x01b\x02a\x01c\x02".into()]
}
