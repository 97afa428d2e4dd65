//! Selects the output of one rank in the log of an instance with several, where each line begins with its rank.

use tidegate_wire::run_text::line_label;

/// A filter that passes the lines of one rank, and strips their rank prefix.
#[derive(Debug)]
pub(super) struct RankFilter {
    label: Vec<u8>,
    line: LinePart,
    /// Whether the last byte was a carriage return, which ends the line unless a newline follows.
    returned: bool,
}

/// What is known about the current line.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum LinePart {
    /// The line so far matches this many bytes of the label.
    Label(usize),
    Wanted,
    Other,
}

impl RankFilter {
    pub(super) fn new(rank: u32) -> Self {
        Self { label: line_label(rank).into_bytes(), line: LinePart::Label(0), returned: false }
    }

    /// Consumes the next chunk of the log, and returns the bytes that belong to the rank.
    pub(super) fn pass(&mut self, chunk: &[u8]) -> Vec<u8> {
        let mut wanted = Vec::new();
        for byte in chunk {
            if self.returned && *byte != b'\n' {
                self.line = LinePart::Label(0);
            }
            self.line = match self.line {
                LinePart::Label(known) if self.label.get(known) == Some(byte) => match known + 1 {
                    known if known == self.label.len() => LinePart::Wanted,
                    known => LinePart::Label(known),
                },
                LinePart::Label(_) | LinePart::Other => LinePart::Other,
                LinePart::Wanted => {
                    wanted.push(*byte);
                    LinePart::Wanted
                }
            };
            self.returned = *byte == b'\r';
            if *byte == b'\n' {
                self.line = LinePart::Label(0);
            }
        }
        wanted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rank_filter_keeps_only_lines_of_the_selected_rank() {
        let log = b"[rank 1] a\n[rank 12] b\ntidegate: x\n\n[rank 1] \n[rank 1] 5%\r[rank 2] 7%\r[rank 1] 9%\r\n[rank 1] [rank 2] c\n";
        for size in 1..=log.len() {
            let mut filter = RankFilter::new(1);
            let passed: Vec<u8> = log.chunks(size).flat_map(|chunk| filter.pass(chunk)).collect();
            assert_eq!(
                String::from_utf8(passed).unwrap(),
                "a\n\n5%\r9%\r\n[rank 2] c\n",
                "in pieces of {size}"
            );
        }
    }
}
