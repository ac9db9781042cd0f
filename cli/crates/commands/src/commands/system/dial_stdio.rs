//! `system dial-stdio`: connects standard input and output to the node's socket, for a remote
//! `wharfie -H ssh://HOST`.

use std::process::ExitCode;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, copy, split, stdin, stdout};
use wharfie_api_types::header::{SCOPE_HEADER, TOKEN_HEADER};
use wharfie_client::Connection;

use crate::commands::CommandResult;
use crate::error::CliError;
use crate::project::Context;

pub(super) async fn run(context: &Context, token: Option<&str>) -> CommandResult {
    context.unless_dry_run("connect standard input and output to the node")?;
    let mut connection = context.node().await?.open().await?;
    if let Some(name) = token {
        limit_to(&mut connection, name).await?;
    }
    let (mut from_node, mut to_node) = split(connection);
    let upload = async {
        let copied = copy(&mut stdin(), &mut to_node).await;
        // Signal to the node that the client is done sending. The node may still respond.
        to_node.shutdown().await.and(copied)
    };
    let download = async {
        let mut output = stdout();
        copy(&mut from_node, &mut output).await?;
        output.flush().await
    };
    tokio::pin!(upload);
    tokio::pin!(download);
    tokio::select! {
        // The response is complete, even if the client is still sending.
        result = &mut download => result?,
        result = &mut upload => {
            result?;
            download.await?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Limits a connection to the scope of a token, before the remote client can send anything.
async fn limit_to(connection: &mut Box<dyn Connection>, token: &str) -> Result<(), CliError> {
    let name = token.escape_default();
    let request =
        format!("HEAD /_ping HTTP/1.1\r\nhost: wharfie\r\n{TOKEN_HEADER}: {name}\r\n\r\n");
    connection.write_all(request.as_bytes()).await?;
    // One byte at a time, because everything after this response is for the client.
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(connection.read_u8().await?);
    }
    // A node that is locked, or too old to know the header, does not confirm the limit.
    if String::from_utf8_lossy(&head).contains(&format!("\r\n{SCOPE_HEADER}:")) {
        return Ok(());
    }
    Err(CliError::new(format!("the node does not accept the token `{token}`"))
        .hint("It must be a token for a stack that has not expired, and the node must be an unlocked manager."))
}
