//! `system dial-stdio`: connects standard input and output to the node's socket, for a remote
//! `wharfie -H ssh://HOST`.

use std::process::ExitCode;

use tokio::io::{AsyncWriteExt as _, copy, split, stdin, stdout};

use crate::commands::CommandResult;
use crate::project::Context;

pub(super) async fn run(context: &Context) -> CommandResult {
    context.unless_dry_run("connect standard input and output to the node")?;
    let connection = context.node().await?.open().await?;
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
