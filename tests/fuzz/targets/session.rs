//! The frames between a node and the leader, in both directions.
//!
//! - A connection delivers exactly the frames before the first invalid one, however they are split
//!   and interleaved.
//! - A frame that was received can be sent, and arrives unchanged.
//!
//! Each line of the input is a chunk: a digit with its flags, and its bytes. A line that begins with
//! `!` goes on the wire as it is.

use std::fmt::Debug;

use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncWriteExt as _, duplex};
use wharfie_cluster::session::connection::over_stream;
use wharfie_cluster::session::message::{FromNode, Hello, ToNode};
use wharfie_model::assignment::Assignment;
use wharfie_model::id::{NodeId, TaskId};
use wharfie_model::task::{TaskState, TaskStatus};
use wharfie_model::task_report::Report;

use super::{Target, block_on, dns, ingress};

pub(super) const TARGET: Target = Target {
    name: "session",
    check,
    seeds,
    words: &[
        "\n0",
        "\n1",
        "\n2",
        "\n3",
        "\n!",
        "null",
        "-1",
        "18446744073709551615",
    ],
    mutants: 300,
    ..Target::DEFAULT
};

const BULK: u8 = 1;
const LAST: u8 = 2;

fn seeds() -> Vec<Vec<u8>> {
    let hello = FromNode::Hello(Box::new(Hello {
        node: NodeId::new("node"),
        description: Default::default(),
        address: "192.0.2.1:2377".parse().ok(),
        epoch: 1,
        generation: 2,
        process: 3,
        is_clone: false,
    }));
    let report = FromNode::Report(Box::new(Report {
        tasks: vec![(
            TaskId::new("task"),
            TaskStatus::new(TaskState::Running, Default::default(), "started"),
        )],
        ..Report::default()
    }));
    let assignment = Assignment {
        networks: dns::networks(),
        http: ingress::routes(),
        ..Assignment::default()
    };
    let frames = [
        serde_json::to_string(&hello),
        serde_json::to_string(&report),
        serde_json::to_string(&ToNode::Assign(assignment.into())),
        serde_json::to_string(&ToNode::refused("reason")),
    ];
    let interleaved = |frame: String| {
        let (start, end) = frame.split_at(10);
        format!("1{start}\n2\"heartbeat\"\n3{end}").into_bytes()
    };
    frames.into_iter().flatten().map(interleaved).collect()
}

fn check(input: &[u8]) {
    let encode = |line: &[u8]| match line {
        [] => Vec::new(),
        [b'!', raw @ ..] => raw.to_vec(),
        [flags, bytes @ ..] => {
            let length = u32::try_from(bytes.len()).unwrap().to_be_bytes();
            [&length[..], &[flags % 4], bytes].concat()
        }
    };
    let chunks: Vec<Vec<u8>> = input.split(|byte| *byte == b'\n').map(encode).collect();
    let wire = chunks.concat();
    block_on(async {
        check_direction::<FromNode>(&wire).await;
        check_direction::<ToNode>(&wire).await;
    });
}

async fn check_direction<Frame>(wire: &[u8])
where
    Frame: Clone + Debug + PartialEq + Serialize + DeserializeOwned + Send + 'static,
{
    let (mut peer, stream) = duplex(wire.len() + 1);
    peer.write_all(wire).await.unwrap();
    peer.shutdown().await.unwrap();
    let mut connection = over_stream::<_, Frame, Frame>(stream);
    let mut received = Vec::new();
    while let Some(frame) = connection.frame_rx.recv().await {
        received.push(frame);
    }
    let parse = |frame: &Vec<u8>| serde_json::from_slice(frame).ok();
    assert_eq!(
        received,
        frames(wire).iter().map_while(parse).collect::<Vec<Frame>>()
    );

    let (one, other) = duplex(4096);
    let sender = over_stream::<_, Frame, Frame>(one);
    let mut receiver = over_stream::<_, Frame, Frame>(other);
    for frame in received {
        sender.bulk_tx.send(frame.clone()).await.unwrap();
        assert_eq!(receiver.frame_rx.recv().await, Some(frame));
    }
}

/// A model of the receiver.
fn frames(mut wire: &[u8]) -> Vec<Vec<u8>> {
    let (mut frames, mut lanes) = (Vec::new(), [Vec::new(), Vec::new()]);
    while let [0, 0, high, low, flags @ 0..=3, rest @ ..] = wire
        && let Some((bytes, rest)) = rest.split_at_checked(u16::from_be_bytes([*high, *low]).into())
    {
        let lane = &mut lanes[usize::from(flags & BULK)];
        lane.extend(bytes);
        if flags & LAST != 0 {
            frames.push(std::mem::take(lane));
        }
        wire = rest;
    }
    frames
}
