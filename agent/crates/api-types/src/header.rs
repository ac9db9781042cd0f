//! The HTTP headers, trailers and notices that wharfie adds to Docker's API.

/// The `User-Agent` of wharfie's own client.
pub const OWN_USER_AGENT: &str = concat!("wharfie/", env!("CARGO_PKG_VERSION"));

/// The stale-read header. In a request, it means that the client accepts a stale read. In a
/// response, it carries the warning that the response is stale.
pub const STALE_HEADER: &str = "wharfie-stale";

/// Names the token whose scope applies to a request on the API socket, and to the rest of its connection.
pub const TOKEN_HEADER: &str = "wharfie-token";

/// Marks the response to a ping from a client that is limited to one stack.
pub const SCOPE_HEADER: &str = "wharfie-scope";

/// The trailer with the reason why an archive has ended early.
pub const ERROR_TRAILER: &str = "x-wharfie-error";

/// In a request for the streams of a process, asks the node to end complete output with an empty
/// frame of stream 3. The response repeats the header if the node will do so.
pub const CONFIRM_END_HEADER: &str = "wharfie-confirm-end";

/// The line that a node puts into a log stream in place of lines that were rotated away unread.
pub const LOG_GAP_NOTICE: &str = "wharfie: some output is missing here, because the log was rotated \
    faster than it was read. Raise the logging options max-size and max-file, or use `wharfie run`.";

/// Set by a client that is on another machine than the node, and so cannot see the node's files.
pub const REMOTE_HEADER: &str = "wharfie-remote";

/// Who is at a remote client, percent-encoded, such as `ann@example.com`. It tells apart people who share an account, and
/// proves nothing.
pub const AUTHOR_HEADER: &str = "wharfie-author";
