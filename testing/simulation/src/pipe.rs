//! Bytes on their way in one direction of a connection.

use crate::random::Random;

#[derive(Debug, Default)]
pub(crate) struct Pipe {
    bytes: Vec<u8>,
    taken: usize,
}

impl Pipe {
    pub(crate) fn len(&self) -> usize {
        self.bytes.len() - self.taken
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub(crate) fn push(&mut self, bytes: &[u8]) {
        self.bytes.drain(..std::mem::take(&mut self.taken));
        self.bytes.extend_from_slice(bytes);
    }

    /// Takes a random number of bytes, at most `most`.
    pub(crate) fn take(&mut self, most: usize, random: &mut Random) -> &[u8] {
        let from = self.taken;
        self.taken += random.below(self.len().min(most) as u64 + 1) as usize;
        &self.bytes[from..self.taken]
    }
}
