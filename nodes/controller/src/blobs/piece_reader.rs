//! Reads a blob that arrives in pieces, on a thread that may block.

use std::io::Read;
use tokio::sync::mpsc;

/// The reading end of a channel of pieces.
pub(crate) struct PieceReader {
    pieces: mpsc::Receiver<Vec<u8>>,
    piece: Vec<u8>,
    /// How many bytes of `piece` were read.
    position: usize,
}

impl PieceReader {
    pub(crate) fn new(pieces: mpsc::Receiver<Vec<u8>>) -> PieceReader {
        PieceReader { pieces, piece: Vec::new(), position: 0 }
    }
}

impl Read for PieceReader {
    fn read(&mut self, into: &mut [u8]) -> std::io::Result<usize> {
        while self.position == self.piece.len() {
            match self.pieces.blocking_recv() {
                Some(piece) => {
                    self.piece = piece;
                    self.position = 0;
                }
                None => return Ok(0),
            }
        }
        let count = into.len().min(self.piece.len() - self.position);
        into[..count].copy_from_slice(&self.piece[self.position..self.position + count]);
        self.position += count;
        Ok(count)
    }
}
