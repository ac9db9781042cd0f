//! The body of a container's response. It holds the connection, and measures the request to its end.

use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use http::Response;
use hyper::body::{Body, Frame, Incoming, SizeHint};

use super::meter::Measurement;
use super::{grpc, http1, http2};

pub(super) struct ContainerBody {
    body: Incoming,
    /// The connection, if it may be used again.
    lease: Option<Lease>,
    measurement: Option<Measurement>,
    /// Whether this is a gRPC call that has not ended.
    is_grpc: bool,
    has_ended: bool,
}

enum Lease {
    Http1(http1::Lease),
    Http2(http2::Lease),
}

impl From<Incoming> for ContainerBody {
    fn from(body: Incoming) -> Self {
        Self {
            body,
            lease: None,
            measurement: None,
            is_grpc: false,
            has_ended: false,
        }
    }
}

impl ContainerBody {
    pub(super) fn of_http1(
        response: Response<Incoming>,
        lease: Option<http1::Lease>,
    ) -> Response<Self> {
        let mut response = response.map(Self::from);
        response.body_mut().lease = lease.map(Lease::Http1);
        response
    }

    pub(super) fn of_http2(response: Response<Incoming>, lease: http2::Lease) -> Response<Self> {
        let is_grpc = grpc::is_call(response.headers());
        let mut response = response.map(Self::from);
        let body = response.body_mut();
        (body.lease, body.is_grpc) = (Some(Lease::Http2(lease)), is_grpc);
        response
    }

    /// Continues a measurement until a gRPC call or a body of known length has ended. Another stream
    /// may never end, and has no status.
    pub(super) fn measure(&mut self, mut measurement: Measurement) {
        if self.is_grpc && !self.is_end_stream() {
            measurement.await_status();
            self.measurement = Some(measurement);
        } else if self.size_hint().exact().is_some_and(|len| len > 0) {
            self.measurement = Some(measurement);
        }
    }

    /// Records the result of reading a gRPC call, and turns a lost connection into a status.
    fn follow_call(
        &mut self,
        read: Result<Frame<Bytes>, hyper::Error>,
    ) -> Result<Frame<Bytes>, hyper::Error> {
        let is_cut_off = || matches!(&self.lease, Some(Lease::Http2(it)) if it.is_unreachable());
        if grpc::fails(&read)
            && !is_cut_off()
            && let Some(measurement) = &mut self.measurement
        {
            measurement.record_failed_call();
        }
        read.or_else(|error| {
            (self.is_grpc, self.lease) = (false, None);
            grpc::trailers_after(&error)
                .map(Frame::trailers)
                .ok_or(error)
        })
    }
}

impl Body for ContainerBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        if let Some(Lease::Http1(lease)) = &mut self.lease {
            lease.drive(context);
        }
        let read = Pin::new(&mut self.body).poll_frame(context);
        self.has_ended |= match &read {
            Poll::Ready(Some(frame)) => frame.as_ref().is_ok_and(Frame::is_trailers),
            Poll::Ready(None) => true,
            Poll::Pending => false,
        };
        if self.is_grpc {
            return read.map(|frame| frame.map(|frame| self.follow_call(frame)));
        }
        if let Some(measurement) = &mut self.measurement {
            measurement.record_read(&read);
        }
        read
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// Gives the connection back, unless the response was aborted.
impl Drop for ContainerBody {
    fn drop(&mut self) {
        match self.lease.take() {
            Some(Lease::Http1(lease)) => lease.release(),
            Some(Lease::Http2(lease)) if self.has_ended || self.is_end_stream() => lease.release(),
            Some(Lease::Http2(_)) | None => {}
        }
    }
}
