//! The message record of the commitlog: Java's layout, read in place and written in place.

pub mod batch;
pub mod compression;
mod crc;
mod crc_trailer;
pub mod delivery;
mod encode;
#[cfg(test)]
pub(crate) mod fixture;
pub(crate) mod hidden_checksum;
mod layout;
mod message_id;
pub mod properties;
mod verify;
mod view;
mod virtual_offset;

pub use crc::{crc32, java_hash};
pub use encode::{NewRecord, write_blank};
pub use hidden_checksum::ChecksumPlace;
pub use layout::{
    BLANK_MAGIC, BLANK_MIN, CRC_PROPERTY_LEN, MAGIC_V1, MAGIC_V2, MIN_RECORD, PHYS_OFFSET, Version, sys_flag,
};
pub use message_id::MessageId;
pub use properties::Properties;
pub(crate) use verify::{Checksums, FileBytes, first_malformed, has_place, has_position, last_crc_property};
pub use view::{Entry, RecordError, RecordView};
pub(crate) use virtual_offset::VirtualOffset;
pub use virtual_offset::is_virtual_offset;
