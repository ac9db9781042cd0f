//! Sends one DNS message to one server, and returns the response.
//!
//! Source: RFC 1035, section 4.2.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use hickory_proto::op::{Message, MessageType, Query, ResponseCode};
use hickory_proto::rr::{Name, RData, RecordType};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpStream, ToSocketAddrs, UdpSocket};
use tokio::time::timeout;

const UDP_TIMEOUT: Duration = Duration::from_secs(3);
const TCP_TIMEOUT: Duration = Duration::from_secs(10);
/// Without EDNS, a datagram has at most 512 bytes. Some servers send more.
const MAX_DATAGRAM_BYTES: usize = 4096;

/// Returns the data of the records with exactly this name and type. A name that does not exist has none.
pub(super) async fn query(
    server: SocketAddr,
    name: &Name,
    kind: RecordType,
) -> io::Result<Vec<RData>> {
    let mut message = Message::query();
    message.metadata.recursion_desired = true;
    message.add_query(Query::query(name.clone(), kind));
    let request = message.to_vec().map_err(io::Error::other)?;
    let response = match timeout(UDP_TIMEOUT, over_udp(server, &request)).await {
        Ok(Ok(response)) => parse(&message, &response).ok(),
        Ok(Err(_)) | Err(_) => None,
    };
    let response = match response.filter(|response| !response.metadata.truncation) {
        Some(response) => response,
        None => parse(&message, &over_tcp(server, &request).await?)?,
    };
    let code = response.metadata.response_code;
    if !matches!(code, ResponseCode::NoError | ResponseCode::NXDomain) {
        return Err(io::Error::other(format!("{server} responds: {code}")));
    }
    let records = response.answers.into_iter();
    let records = records.filter(|record| record.name == *name && record.record_type() == kind);
    Ok(records.map(|record| record.data).collect())
}

pub(super) async fn over_tcp(server: impl ToSocketAddrs, request: &[u8]) -> io::Result<Vec<u8>> {
    let length = u16::try_from(request.len()).map_err(io::Error::other)?;
    let framed = [length.to_be_bytes().as_slice(), request].concat();
    let exchange = async {
        let mut stream = TcpStream::connect(server).await?;
        stream.write_all(&framed).await?;
        let mut response = vec![0; usize::from(stream.read_u16().await?)];
        stream.read_exact(&mut response).await?;
        Ok::<_, io::Error>(response)
    };
    timeout(TCP_TIMEOUT, exchange).await?
}

/// Parses the response to a request.
pub(super) fn parse(request: &Message, response: &[u8]) -> io::Result<Message> {
    let response = Message::from_vec(response).map_err(io::Error::other)?;
    let metadata = &response.metadata;
    if metadata.id != request.metadata.id || metadata.message_type != MessageType::Response {
        return Err(io::Error::other("the response is for another request"));
    }
    Ok(response)
}

async fn over_udp(server: SocketAddr, request: &[u8]) -> io::Result<Vec<u8>> {
    let any: IpAddr = match server {
        SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let socket = UdpSocket::bind((any, 0)).await?;
    socket.connect(server).await?;
    socket.send(request).await?;
    let mut response = vec![0; MAX_DATAGRAM_BYTES];
    let length = socket.recv(&mut response).await?;
    response.truncate(length);
    Ok(response)
}
