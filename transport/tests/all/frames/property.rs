//! Properties of frames that hold for any message and any split of the stream.

use std::collections::BTreeMap;

use proptest::prelude::*;
use tidegate_transport::frame::{Decoder, encode, encode_into};

use crate::frames::message::{SampleMessage, SamplePhase};

const MAX: usize = 1 << 20;

fn message() -> impl Strategy<Value = SampleMessage> {
    let text = || "\\PC{0,12}";
    let phase = prop_oneof![Just(SamplePhase::Preparing), Just(SamplePhase::Running)];
    let start = (
        text(),
        prop::collection::vec(text(), 0..4),
        prop::collection::btree_map(text(), text(), 0..4),
        any::<Option<u32>>(),
        phase,
    )
        .prop_map(|(run, command, variables, limit, phase): (_, _, BTreeMap<_, _>, _, _)| {
            SampleMessage::Start { run, command, variables, limit, phase }
        });
    let leaf = prop_oneof![
        Just(SampleMessage::Nothing),
        any::<u64>().prop_map(SampleMessage::Number),
        any::<(i64, u128, bool)>().prop_map(|(a, b, c)| SampleMessage::Triple(a, b, c)),
        start,
        prop::collection::vec(any::<u8>(), 0..300).prop_map(SampleMessage::Bytes),
        prop::collection::vec(any::<[u64; 16]>(), 0..3).prop_map(SampleMessage::Table),
    ];
    leaf.prop_recursive(8, 64, 6, |inner| {
        prop_oneof![
            inner.clone().prop_map(|inner| SampleMessage::Again(Box::new(inner))),
            prop::collection::vec(inner, 0..6).prop_map(SampleMessage::Many),
        ]
    })
}

/// Feeds `bytes` in pieces, whose sizes repeat `sizes`, and collects the decoded values.
fn decode_in_chunks(bytes: &[u8], sizes: &[usize]) -> Result<Vec<SampleMessage>, String> {
    let mut decoder = Decoder::new(MAX);
    let mut values = Vec::new();
    let mut rest = bytes;
    for size in sizes.iter().cycle() {
        if rest.is_empty() {
            break;
        }
        let (chunk, later) = rest.split_at((*size).min(rest.len()));
        decoder.push(chunk);
        rest = later;
        while let Some(value) = decoder.next().map_err(|error| error.to_string())? {
            values.push(value);
        }
    }
    Ok(values)
}

proptest! {
    #[test]
    fn messages_arrive_unchanged_however_the_stream_is_split(
        messages in prop::collection::vec(message(), 0..8),
        sizes in prop::collection::vec(1usize..200, 1..20),
    ) {
        let mut bytes = Vec::new();
        for message in &messages {
            encode_into(&mut bytes, message, MAX).unwrap();
        }
        prop_assert_eq!(decode_in_chunks(&bytes, &sizes), Ok(messages));
    }

    #[test]
    fn any_bytes_give_the_same_result_however_they_are_split(
        bytes in prop::collection::vec(any::<u8>(), 0..600),
        sizes in prop::collection::vec(1usize..50, 1..20),
    ) {
        // Prefix zeros to make the frame length small, so that frame bodies are likely to be decoded too.
        let mut framed = vec![0, 0, 0];
        framed.extend_from_slice(&bytes);
        for bytes in [&bytes, &framed] {
            let unsplit = decode_in_chunks(bytes, &[usize::MAX]);
            prop_assert_eq!(decode_in_chunks(bytes, &sizes), unsplit);
        }
    }

    #[test]
    fn a_too_large_message_is_refused_by_sender_and_receiver(message in message(), limit in 0usize..200) {
        let frame = encode(&message, MAX).unwrap();
        let body = frame.len() - 4;
        prop_assert_eq!(encode(&message, limit).is_ok(), body <= limit);
        let mut decoder = Decoder::new(limit);
        decoder.push(&frame);
        prop_assert_eq!(decoder.next::<SampleMessage>().is_ok(), body <= limit);
    }
}
