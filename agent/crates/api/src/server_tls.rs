//! The TLS configuration of a listener.
//!
//! The files are read for each connection, so renewing a certificate requires no restart. They are renewed one at a time;
//! while they are inconsistent, the last consistent set stays in use.

use std::sync::Arc;

use parking_lot::Mutex;
use rustls::ServerConfig;
use wharfie_sys::error_chain::ErrorChain;
use wharfie_sys::tls_files::TlsFilesError;

/// A function that reads the TLS files.
type ReadFiles = Box<dyn Fn() -> Result<ServerConfig, TlsFilesError> + Send + Sync>;

/// The server's TLS configuration, loaded from the files.
pub(super) struct ServerTls {
    read: ReadFiles,
    last: Mutex<LastUsable>,
}

/// The last usable set of files.
struct LastUsable {
    config: Arc<ServerConfig>,
    /// Whether the current files are unusable and this has been logged.
    is_outdated: bool,
}

impl ServerTls {
    pub(super) fn open(read: ReadFiles) -> Result<Self, TlsFilesError> {
        let config = Arc::new(read()?);
        let last = LastUsable {
            config,
            is_outdated: false,
        };
        Ok(Self {
            read,
            last: Mutex::new(last),
        })
    }

    /// Rereads the files and returns the last usable configuration.
    pub(super) fn config(&self) -> Arc<ServerConfig> {
        let read = (self.read)();
        let mut last = self.last.lock();
        match read {
            Ok(config) => {
                *last = LastUsable {
                    config: Arc::new(config),
                    is_outdated: false,
                };
            }
            Err(error) => {
                if !last.is_outdated {
                    let error = ErrorChain(&error);
                    tracing::warn!(%error, "cannot load the changed TLS files: still serving the last working certificate to remote clients");
                }
                last.is_outdated = true;
            }
        }
        last.config.clone()
    }
}
