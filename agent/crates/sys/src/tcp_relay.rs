//! Carries a TCP connection over another stream, for `port-forward`. Both ends run the same code.
//!
//! ```text
//! program ══ TCP ══► relay ══ stream ══► relay ══ TCP ══► server
//!
//! frame: length (be16), data          a length of 0 ends this direction
//! ```
//!
//! The end of a direction is a frame, because ssh and the proxy between nodes close both directions together. That also
//! tells a half-close from a lost stream, which resets the TCP connection: truncated data never looks complete.

use std::io;
use std::pin::pin;

use nix::sys::socket::{setsockopt, sockopt};
use thiserror::Error;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;

const HEADER_LEN: usize = 2;
const MAX_FRAME_BYTES: usize = u16::MAX as usize;

/// Why a connection did not end in good order.
#[derive(Debug, Error)]
pub enum RelayError {
    #[error("the TCP connection failed")]
    Connection(#[source] io::Error),
    /// The stream was lost, or the TCP connection at its other end failed.
    #[error("the stream ended early")]
    Stream(#[source] io::Error),
}

/// Copies data in both directions until both have ended.
///
/// # Errors
///
/// Returns [`RelayError`] after resetting the connection. It is also reset if this future is dropped, or if the process
/// dies.
pub async fn relay(
    mut connection: TcpStream,
    input: impl AsyncRead + Unpin,
    mut output: impl AsyncWrite + Unpin,
) -> Result<(), RelayError> {
    connection
        .set_nodelay(true)
        .map_err(RelayError::Connection)?;
    connection
        .set_zero_linger()
        .map_err(RelayError::Connection)?;
    let mut input = BufReader::new(input);
    exchange(&mut connection, &mut input, &mut output).await?;
    let no_linger = libc::linger {
        l_onoff: 0,
        l_linger: 0,
    };
    setsockopt(&connection, sockopt::Linger, &no_linger)
        .map_err(|errno| RelayError::Connection(errno.into()))?;
    drop(connection);
    // Dropping the stream could discard the last frames, for example by killing ssh. The other end closes it once it has
    // them all, and how it does so no longer matters.
    if output.shutdown().await.is_ok() {
        let _ = input.read_u8().await;
    }
    Ok(())
}

async fn exchange(
    connection: &mut TcpStream,
    mut input: impl AsyncRead + Unpin,
    output: impl AsyncWrite + Unpin,
) -> Result<(), RelayError> {
    let (from_connection, to_connection) = connection.split();
    let mut sending = pin!(send(from_connection, output));
    {
        let mut receiving = pin!(receive(&mut input, to_connection));
        tokio::select! {
            received = &mut receiving => received?,
            sent = &mut sending => {
                sent?;
                return receiving.await;
            }
        }
    }
    // Nothing follows the last frame, so this read returns only if the other end is gone. A silent peer would otherwise
    // keep the connection open forever.
    tokio::select! {
        biased;
        sent = sending => sent,
        _ = input.read_u8() => Err(RelayError::Stream(io::ErrorKind::UnexpectedEof.into())),
    }
}

async fn send(
    mut connection: impl AsyncRead + Unpin,
    mut stream: impl AsyncWrite + Unpin,
) -> Result<(), RelayError> {
    let mut frame = vec![0; HEADER_LEN + MAX_FRAME_BYTES];
    loop {
        let (header, data) = frame.split_at_mut(HEADER_LEN);
        let length = connection
            .read(data)
            .await
            .map_err(RelayError::Connection)?;
        // `data` has no room for more than 16 bits can count.
        header.copy_from_slice(&(length as u16).to_be_bytes());
        stream
            .write_all(&frame[..HEADER_LEN + length])
            .await
            .map_err(RelayError::Stream)?;
        stream.flush().await.map_err(RelayError::Stream)?;
        if length == 0 {
            return Ok(());
        }
    }
}

async fn receive(
    mut stream: impl AsyncRead + Unpin,
    mut connection: impl AsyncWrite + Unpin,
) -> Result<(), RelayError> {
    let mut buffer = vec![0; MAX_FRAME_BYTES];
    loop {
        let length = stream.read_u16().await.map_err(RelayError::Stream)?;
        if length == 0 {
            // This fails if the peer is gone, which the other direction reports.
            let _ = connection.shutdown().await;
            return Ok(());
        }
        let data = &mut buffer[..usize::from(length)];
        stream.read_exact(data).await.map_err(RelayError::Stream)?;
        connection
            .write_all(data)
            .await
            .map_err(RelayError::Connection)?;
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::DuplexStream;
    use tokio::net::TcpListener;
    use tokio::task::JoinHandle;

    use super::*;

    /// Returns a program's connection to a relay, and the relay.
    async fn start(stream: DuplexStream) -> (TcpStream, JoinHandle<Result<(), RelayError>>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let program = TcpStream::connect(listener.local_addr().unwrap())
            .await
            .unwrap();
        let (connection, _) = listener.accept().await.unwrap();
        let (input, output) = tokio::io::split(stream);
        (program, tokio::spawn(relay(connection, input, output)))
    }

    #[tokio::test]
    async fn one_direction_continues_after_the_other_has_ended() {
        let (near, far) = tokio::io::duplex(1000);
        let ((mut first, near), (mut second, far)) = (start(near).await, start(far).await);
        first.shutdown().await.unwrap();
        assert_eq!(second.read(&mut [0]).await.unwrap(), 0);

        let sent = Vec::from_iter((0..300_000_u32).map(|it| (it % 251) as u8));
        let mut received = Vec::new();
        let write = async {
            second.write_all(&sent).await.unwrap();
            second.shutdown().await.unwrap();
        };
        tokio::join!(write, first.read_to_end(&mut received))
            .1
            .unwrap();
        assert!(received == sent);
        near.await.unwrap().unwrap();
        far.await.unwrap().unwrap();
    }

    #[tokio::test]
    async fn a_lost_stream_resets_the_connection() {
        let (near, mut far) = tokio::io::duplex(1000);
        let (mut program, _relay) = start(near).await;
        far.write_all(b"\0\x04half").await.unwrap();
        drop(far);
        let error = program.read_to_end(&mut Vec::new()).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::ConnectionReset);
    }

    #[tokio::test]
    async fn a_lost_stream_is_noticed_after_its_last_frame() {
        let (near, mut far) = tokio::io::duplex(1000);
        let (_silent_program, relay) = start(near).await;
        far.write_all(b"\0\0").await.unwrap();
        drop(far);
        assert!(matches!(relay.await.unwrap(), Err(RelayError::Stream(_))));
    }
}
