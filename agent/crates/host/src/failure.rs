//! Classifies the error of an operation, while the drivers' types and the errno are still known.

use std::error::Error;
use std::io;

use nix::errno::Errno;
use wharfie_image::{ImageError, StoreError};
use wharfie_model::reason::ReasonCode;
use wharfie_network::NetworkError;
use wharfie_node::host::OpError;
use wharfie_runtime::ContainerError;
use wharfie_sys::error_chain::{causes, is_host_failure};
use wharfie_volume::VolumeError;

/// Adds the codes that follow from the causes of an error.
pub(super) fn classify(mut error: OpError) -> OpError {
    let Some(source) = error.source.take() else {
        return error;
    };
    if let Some(ContainerError::Start {
        code, reason_code, ..
    }) = source.downcast_ref()
    {
        error.exit_code = Some(*code);
        error.reason_code = *reason_code;
    } else if causes(&*source).any(is_fault_of_host) {
        error.reason_code = Some(ReasonCode::HostFailure);
    }
    error
}

fn is_fault_of_host(cause: &(dyn Error + 'static)) -> bool {
    let of_image = cause.downcast_ref().and_then(ImageError::store_error);
    matches!(
        of_image.or(cause.downcast_ref()),
        Some(StoreError::NoSpace { .. })
    ) || matches!(cause.downcast_ref(), Some(NetworkError::PortInUse { .. }))
        || matches!(cause.downcast_ref(), Some(VolumeError::Unavailable { .. }))
        || matches!(cause.downcast_ref(), Some(ContainerError::Shim { cause, .. }) if is_host_failure(cause))
        || cause.downcast_ref().is_some_and(is_host_failure)
        || cause
            .downcast_ref::<Errno>()
            .is_some_and(|errno| is_host_failure(&io::Error::from(*errno)))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use wharfie_network::NftError;

    use super::*;

    #[track_caller]
    fn check(error: impl Into<OpError>, expected: Option<ReasonCode>) {
        assert_eq!(classify(error.into()).reason_code, expected);
    }

    #[test]
    fn the_cause_decides_whether_the_host_has_failed() {
        let host = Some(ReasonCode::HostFailure);
        let of_volume = |source| VolumeError::Io {
            action: "create",
            path: "/input/output error".into(),
            source,
        };
        check(of_volume(Errno::EIO.into()), host);
        check(of_volume(io::Error::other(Errno::EMFILE)), host);
        check(of_volume(Errno::ENOENT.into()), None);
        check(
            OpError::of_action("write", io::Error::from(Errno::EDQUOT)),
            host,
        );
        check(OpError::new("no space left on device"), None);
        check(
            VolumeError::Unavailable {
                reason: "timed out".into(),
            },
            host,
        );
        check(
            NetworkError::from(NftError::Run(Arc::new(Errno::ENOMEM.into()))),
            host,
        );
    }

    #[test]
    fn a_full_image_store_is_found_behind_a_shared_pull() {
        let full = StoreError::NoSpace {
            action: "unpacking".into(),
        };
        let shared = ImageError::Shared(Arc::new(full.into()));
        let pull = ImageError::PullFailed {
            peer_error: "no node has it".into(),
            source: Box::new(shared),
        };
        check(pull, Some(ReasonCode::HostFailure));
    }

    #[test]
    fn a_failed_start_keeps_the_codes_of_its_shim() {
        let reason_code = Some(ReasonCode::UnusableFile);
        let start = ContainerError::Start {
            code: 127,
            message: String::new(),
            reason_code,
        };
        let error = classify(start.into());
        assert_eq!(
            (error.exit_code, error.reason_code),
            (Some(127), reason_code)
        );
    }
}
