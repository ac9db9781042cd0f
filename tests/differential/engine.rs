//! A small client of the Engine API, for wharfie and dockerd alike. A request costs far less than
//! starting a command-line client.

use std::io::{Read as _, Write as _};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;

use serde_json::{Value, json};

use crate::support::PATIENCE;

pub(crate) struct Engine(PathBuf);

impl Engine {
    /// Takes an address in the form of `DOCKER_HOST`.
    pub(crate) fn at(address: &str) -> Self {
        Self(address.trim_start_matches("unix://").into())
    }

    /// Sends a request such as `GET /info`. Returns the response's body, or an error with its status.
    pub(crate) fn send(&self, request: &str, body: &[u8]) -> Result<Vec<u8>, String> {
        let (method, path) = request.split_once(' ').unwrap();
        // An HTTP/1.0 response is not chunked, and ends when the connection does.
        let head = format!(
            "{method} /v1.41{path} HTTP/1.0\r\nHost: engine\r\nContent-Type: application/json\r\n\
             Content-Length: {}\r\n\r\n",
            body.len()
        );
        let mut response = Vec::new();
        let exchanged = UnixStream::connect(&self.0).and_then(|mut stream| {
            stream.set_read_timeout(Some(PATIENCE))?;
            stream.write_all(&[head.as_bytes(), body].concat())?;
            stream.read_to_end(&mut response)
        });
        exchanged.map_err(|error| format!("{request}: {error}"))?;
        match response.windows(4).position(|it| it == b"\r\n\r\n") {
            Some(end) if response.get("HTTP/1.0 ".len()) == Some(&b'2') => {
                Ok(response.split_off(end + 4))
            }
            _ => Err(format!("{request}: {}", String::from_utf8_lossy(&response))),
        }
    }

    pub(crate) fn get(&self, path: &str) -> Result<Value, String> {
        let body = self.send(&format!("GET {path}"), b"")?;
        serde_json::from_slice(&body).map_err(|error| format!("GET {path}: {error}"))
    }

    /// Returns what a container has written so far.
    pub(crate) fn logs(&self, container: &str) -> Result<String, String> {
        let request = format!("GET /containers/{container}/logs?stdout=1&stderr=1");
        Ok(unframe(&self.send(&request, b"")?))
    }

    /// Runs a command in a container, and returns its output.
    pub(crate) fn execute(&self, container: &str, command: &[&str]) -> Result<String, String> {
        let config = json!({"Cmd": command, "AttachStdout": true, "AttachStderr": true});
        let create = format!("POST /containers/{container}/exec");
        let created = self.send(&create, config.to_string().as_bytes())?;
        let created: Value = serde_json::from_slice(&created).unwrap();
        let start = format!("POST /exec/{}/start", created["Id"].as_str().unwrap());
        Ok(unframe(&self.send(&start, b"{}")?))
    }

    /// Runs a container with this configuration to its end, and returns its output.
    pub(crate) fn run(&self, name: &str, config: &Value) -> Result<String, String> {
        let create = format!("POST /containers/create?name={name}");
        self.send(&create, config.to_string().as_bytes())?;
        let output = (self.send(&format!("POST /containers/{name}/start"), b""))
            .and_then(|_| self.send(&format!("POST /containers/{name}/wait"), b""))
            .and_then(|_| self.logs(name));
        self.remove(name)?;
        output
    }

    /// Removes a container and its anonymous volumes.
    pub(crate) fn remove(&self, container: &str) -> Result<(), String> {
        let request = format!("DELETE /containers/{container}?force=1&v=1");
        self.send(&request, b"").map(drop)
    }
}

/// Joins the frames of a multiplexed stream. The output of a terminal has no frames.
fn unframe(mut stream: &[u8]) -> String {
    let mut text = Vec::new();
    while let [1 | 2, 0, 0, 0, a, b, c, d, rest @ ..] = stream {
        let (frame, next) = rest.split_at(u32::from_be_bytes([*a, *b, *c, *d]) as usize);
        text.extend_from_slice(frame);
        stream = next;
    }
    String::from_utf8_lossy(&[&text, stream].concat()).into_owned()
}
