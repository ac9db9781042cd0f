//! The endpoints that Docker lacks: `/x/` and the files of the web UI. [`described_endpoints`] explains the notation.

use std::collections::{BTreeMap, BTreeSet};

use scheduler::control_plane::command::{ClusterUpdate, NodeUpdate};
use scheduler::drain::DrainStatus;
use scheduler::reconcile::data::survey::Listing;
use scheduler::reconcile::rebalance::{RebalancePlan, RebalanceProgress};
use scheduler::status::{PullStatus, StackStatus};
use scheduler::why::Why;
use wharfie_api_types::docker::plugin::PluginStatus;
use wharfie_api_types::docker::secret::SecretSpec;
use wharfie_api_types::x::alert::AlertTest;
use wharfie_api_types::x::audit::AuditEntry;
use wharfie_api_types::x::build::{BuildEvent, ContextListing, MissingFiles};
use wharfie_api_types::x::cluster::{
    CaView, ClusterInfo, InitRequest, JoinRequest, JoinResponse, LeaveRequest, LockAnswer,
    LockRequest, Restored, RotateRequest, Tokens, TokensRequest,
};
use wharfie_api_types::x::container::{ContainerDetails, UncleanStops};
use wharfie_api_types::x::event::HostEventLine;
use wharfie_api_types::x::history::{HistoryAnswer, NodeSeries};
use wharfie_api_types::x::host::{CopyPass, CopyReceipt, ImagePrefetch, NodeActivity, ReadRequest};
use wharfie_api_types::x::image::{
    Inventory, InventoryRequest, NodeDiskUsage, NodePrune, NodeResult,
};
use wharfie_api_types::x::ingress::{IngressRequests, IngressStatus, RouteRequests};
use wharfie_api_types::x::job::{JobRequested, JobSummary};
use wharfie_api_types::x::node::{NodeRemoved, NodeView, TaskView};
use wharfie_api_types::x::overview::OverviewChange;
use wharfie_api_types::x::project_files::{
    CompareAnswer, CompareRequest, Comparison, ProjectListing, SkippedFiles,
};
use wharfie_api_types::x::snapshot::{
    DataRollback, DataRollbackRequest, RepositoryView, RestoreRequest, RestoreStep, RestoredVolume,
    TakeRequest, Taken,
};
use wharfie_api_types::x::source::{NewSource, SourceView};
use wharfie_api_types::x::stack::{
    Accepted, ContentRollout, DeployRequest, DeploymentSummary, DownRequest, FormerLog, PlanAnswer,
    Preflight, RunCreated, RunRequest, ServicesRequest, StackSummary,
};
use wharfie_api_types::x::ui::{CreatedUiToken, NewUiToken, UiTokenView};
use wharfie_api_types::x::volume::{AdoptRequest, DiscardRequest, MoveRequest};
use wharfie_build_input::{BuildRequest, DelegatedBuild};
use wharfie_model::alert::Alert;
use wharfie_model::backup::{RepositoryAccess, Snapshot, SnapshotList};
use wharfie_model::cluster::Secret;
use wharfie_model::id::ContainerId;
use wharfie_model::run::FormerContainer;
use wharfie_model::variables::VariableChanges;

use super::body::{Archive, BuildLines, Created, Empty, Json, Lines, Log, Relayed};
use super::declare::{described_endpoints, endpoints};

endpoints! {
    /// The static files of the web UI.
    enum UiEndpoint {
        Index = GET "/ui",
            state: None, node: Receiver, token: Deny, session: Public, peer: Deny;
        File { name } = GET "/ui/{*name}",
            state: None, node: Receiver, token: Deny, session: Public, peer: Deny;
    }
}

described_endpoints! {
    /// Stacks and their services.
    enum StackEndpoint {
        /// Lists the stacks.
        List = GET "/x/stacks",
            state: Response, node: Receiver, token: Allow, session: Deny, peer: Deny,
            request: Empty, response: Json<Vec<StackSummary>>;
        /// Lists the containers that had to be killed, or whose `pre_stop` hook failed.
        UncleanStops = GET "/x/unclean-stops",
            state: None, node: Receiver, token: Deny, session: Deny, peer: Deny,
            query: [since], request: Empty, response: Json<UncleanStops>;
        /// Creates or updates a stack.
        Deploy { name } = PUT "/x/stacks/{name}",
            state: Lookup, node: Receiver, token: Deny, session: Deny, peer: Deny,
            request: Json<DeployRequest>, response: Json<Accepted>;
        /// Returns a stack's variables, and what else a deployer must know first.
        Preflight { name } = GET "/x/stacks/{name}/preflight",
            state: Response, node: Manager, token: Deny, session: Deny, peer: Deny,
            request: Empty, response: Json<Preflight>;
        /// Sets variables of a stack, and removes those whose value is `null`. Deploys nothing.
        ChangeVariables { name } = POST "/x/stacks/{name}/variables",
            state: Lookup, node: Manager, token: Deny, session: Deny, peer: Deny,
            request: Json<VariableChanges>, response: Empty;
        /// Returns the status of a stack.
        Status { name } = GET "/x/stacks/{name}",
            state: Response, node: Receiver, token: Allow, session: Deny, peer: Deny,
            request: Empty, response: Json<StackStatus>;
        /// Streams the status of a stack, now and after each change.
        Watch { name } = GET "/x/stacks/{name}/watch",
            state: Response, node: Receiver, token: Allow, session: Deny, peer: Deny,
            request: Empty, response: Lines<StackStatus>;
        /// Explains what a service is waiting for.
        Why { name, service } = GET "/x/stacks/{name}/why/{service}",
            state: Response, node: Manager, token: Allow, session: Read, peer: Deny,
            request: Empty, response: Json<Why>;
        /// Lists the deployments of a stack, oldest first.
        Deployments { name } = GET "/x/stacks/{name}/deployments",
            state: Response, node: Manager, token: Allow, session: Read, peer: Deny,
            request: Empty, response: Json<Vec<DeploymentSummary>>;
        /// Cancels the pending deployments of the given services, or of all, and describes them.
        CancelDeployments { name } = POST "/x/stacks/{name}/cancel",
            state: Lookup, node: Receiver, token: Deny, session: Deny, peer: Deny,
            request: Json<Vec<String>>, response: Json<Vec<String>>;
        /// Removes a stack or some of its services.
        Down { name } = POST "/x/stacks/{name}/down",
            state: Lookup, node: Receiver, token: Deny, session: Deny, peer: Deny,
            request: Json<DownRequest>, response: Json<Accepted>;
        /// Creates a one-off container. The client continues with Docker's attach, wait and start.
        Run { name } = POST "/x/stacks/{name}/run",
            state: Lookup, node: Receiver, token: Deny, session: Deny, peer: Deny,
            request: Json<RunRequest>, response: Json<RunCreated>;
        /// Lists the paths in the stack directory that containers have used.
        UsedPaths { name } = GET "/x/stacks/{name}/used-paths",
            state: Response, node: Manager, token: Deny, session: Deny, peer: Deny,
            request: Empty, response: Json<BTreeSet<String>>;
        /// Compares a project's files with the stack directory.
        PlanFiles { name } = POST "/x/stacks/{name}/plan/files",
            state: Lookup, node: Manager, token: Deny, session: Deny, peer: Deny,
            request: Json<CompareRequest>, response: Json<CompareAnswer>;
        /// Updates the stack directory on the `node` that the comparison has named. The body is a line of JSON and a delta.
        SendFiles { name } = PUT "/x/stacks/{name}/files",
            state: Lookup, node: Manager, token: Deny, session: Deny, peer: Deny,
            query: [node], request: Archive, response: Json<SkippedFiles>;
        /// Runs a scheduled service now.
        RunJob { name, service } = POST "/x/stacks/{name}/jobs/{service}",
            state: Lookup, node: Receiver, token: Deny, session: Change, peer: Deny,
            request: Empty, response: Json<JobRequested>;
        /// Lists the removed containers whose logs are still kept, oldest first.
        FormerContainers { name } = GET "/x/stacks/{name}/former",
            state: Response, node: Receiver, token: Allow, session: Deny, peer: Deny,
            request: Empty, response: Json<Vec<FormerLog>>;
        /// Returns the logs of a removed container.
        FormerLogs { name, node, id } = GET "/x/stacks/{name}/former/{node}/{id}/logs",
            state: Response, node: Receiver, token: Allow, session: Deny, peer: Deny,
            query: [stdout, stderr, follow, since, until, timestamps, tail, tty], request: Empty, response: Log;
        /// Starts the containers of services.
        Start { name } = POST "/x/stacks/{name}/start",
            state: Lookup, node: Receiver, token: Deny, session: Change, peer: Deny,
            request: Json<ServicesRequest>, response: Json<Accepted>;
        /// Stops the containers of services.
        Stop { name } = POST "/x/stacks/{name}/stop",
            state: Lookup, node: Receiver, token: Deny, session: Change, peer: Deny,
            request: Json<ServicesRequest>, response: Json<Accepted>;
        /// Restarts the containers of services.
        Restart { name } = POST "/x/stacks/{name}/restart",
            state: Lookup, node: Receiver, token: Deny, session: Change, peer: Deny,
            request: Json<ServicesRequest>, response: Json<Accepted>;
        /// Sets the number of replicas of services.
        Scale { name } = POST "/x/stacks/{name}/scale",
            state: Lookup, node: Receiver, token: Deny, session: Change, peer: Deny,
            request: Json<ServicesRequest>, response: Json<Accepted>;
        /// Sends a signal to the containers of services.
        Kill { name } = POST "/x/stacks/{name}/kill",
            state: Lookup, node: Receiver, token: Deny, session: Deny, peer: Deny,
            request: Json<ServicesRequest>, response: Json<Accepted>;
        /// Removes the stopped containers of services.
        RemoveStopped { name } = POST "/x/stacks/{name}/rm",
            state: Lookup, node: Receiver, token: Deny, session: Deny, peer: Deny,
            request: Json<ServicesRequest>, response: Json<Accepted>;
        /// Rolls services back to an earlier deployment.
        RollBack { name } = POST "/x/stacks/{name}/rollback",
            state: Lookup, node: Receiver, token: Deny, session: Change, peer: Deny,
            request: Json<ServicesRequest>, response: Json<Accepted>;
        /// Pauses a rollout.
        PauseRollout { name } = POST "/x/stacks/{name}/pause_rollout",
            state: Lookup, node: Receiver, token: Deny, session: Change, peer: Deny,
            request: Json<ServicesRequest>, response: Json<Accepted>;
        /// Resumes a paused rollout.
        ResumeRollout { name } = POST "/x/stacks/{name}/resume_rollout",
            state: Lookup, node: Receiver, token: Deny, session: Change, peer: Deny,
            request: Json<ServicesRequest>, response: Json<Accepted>;
        /// Promotes a rollout.
        PromoteRollout { name } = POST "/x/stacks/{name}/promote_rollout",
            state: Lookup, node: Receiver, token: Deny, session: Change, peer: Deny,
            request: Json<ServicesRequest>, response: Json<Accepted>;
        /// Aborts a rollout.
        AbortRollout { name } = POST "/x/stacks/{name}/abort_rollout",
            state: Lookup, node: Receiver, token: Deny, session: Change, peer: Deny,
            request: Json<ServicesRequest>, response: Json<Accepted>;
        /// Previews a deployment.
        PlanDeploy { name } = POST "/x/stacks/{name}/plan",
            state: Lookup, node: Manager, token: Deny, session: Deny, peer: Deny,
            request: Json<DeployRequest>, response: Json<PlanAnswer>;
        /// Previews the loss of a node.
        PlanNodeLoss { name, node } = GET "/x/stacks/{name}/without/{node}",
            state: Response, node: Manager, token: Allow, session: Read, peer: Deny,
            request: Empty, response: Json<PlanAnswer>;
        /// Previews starting services.
        PlanStart { name } = POST "/x/stacks/{name}/plan/start",
            state: Lookup, node: Manager, token: Deny, session: Read, peer: Deny,
            request: Json<ServicesRequest>, response: Json<PlanAnswer>;
        /// Previews stopping services.
        PlanStop { name } = POST "/x/stacks/{name}/plan/stop",
            state: Lookup, node: Manager, token: Deny, session: Read, peer: Deny,
            request: Json<ServicesRequest>, response: Json<PlanAnswer>;
        /// Previews restarting services.
        PlanRestart { name } = POST "/x/stacks/{name}/plan/restart",
            state: Lookup, node: Manager, token: Deny, session: Read, peer: Deny,
            request: Json<ServicesRequest>, response: Json<PlanAnswer>;
        /// Previews scaling services.
        PlanScale { name } = POST "/x/stacks/{name}/plan/scale",
            state: Lookup, node: Manager, token: Deny, session: Read, peer: Deny,
            request: Json<ServicesRequest>, response: Json<PlanAnswer>;
        /// Previews removing stopped containers.
        PlanRemoveStopped { name } = POST "/x/stacks/{name}/plan/rm",
            state: Lookup, node: Manager, token: Deny, session: Deny, peer: Deny,
            request: Json<ServicesRequest>, response: Json<PlanAnswer>;
        /// Previews a rollback.
        PlanRollBack { name } = POST "/x/stacks/{name}/plan/rollback",
            state: Lookup, node: Manager, token: Deny, session: Read, peer: Deny,
            request: Json<ServicesRequest>, response: Json<PlanAnswer>;
        /// Previews pausing a rollout.
        PlanPauseRollout { name } = POST "/x/stacks/{name}/plan/pause_rollout",
            state: Lookup, node: Manager, token: Deny, session: Read, peer: Deny,
            request: Json<ServicesRequest>, response: Json<PlanAnswer>;
        /// Previews resuming a rollout.
        PlanResumeRollout { name } = POST "/x/stacks/{name}/plan/resume_rollout",
            state: Lookup, node: Manager, token: Deny, session: Read, peer: Deny,
            request: Json<ServicesRequest>, response: Json<PlanAnswer>;
        /// Previews promoting a rollout.
        PlanPromoteRollout { name } = POST "/x/stacks/{name}/plan/promote_rollout",
            state: Lookup, node: Manager, token: Deny, session: Read, peer: Deny,
            request: Json<ServicesRequest>, response: Json<PlanAnswer>;
        /// Previews aborting a rollout.
        PlanAbortRollout { name } = POST "/x/stacks/{name}/plan/abort_rollout",
            state: Lookup, node: Manager, token: Deny, session: Read, peer: Deny,
            request: Json<ServicesRequest>, response: Json<PlanAnswer>;
    }
}

described_endpoints! {
    /// Membership, certificates, nodes, backups and API tokens.
    enum ClusterEndpoint {
        /// Describes the cluster as this node sees it.
        Info = GET "/x/cluster",
            state: None, node: Receiver, token: Allow, session: Deny, peer: Deny,
            request: Empty, response: Json<ClusterInfo>;
        /// Creates a cluster with this node as its first manager.
        Init = POST "/x/cluster/init",
            state: None, node: Receiver, token: Deny, session: Deny, peer: Deny,
            request: Json<InitRequest>, response: Created<Tokens>;
        /// Joins a cluster. The node restarts.
        Join = POST "/x/cluster/join",
            state: None, node: Receiver, token: Deny, session: Deny, peer: Deny,
            request: Json<JoinRequest>, response: Json<JoinResponse>;
        /// Leaves the cluster. The node restarts.
        Leave = POST "/x/cluster/leave",
            state: None, node: Receiver, token: Deny, session: Deny, peer: Deny,
            request: Json<LeaveRequest>, response: Empty;
        /// Makes this node the only manager after the quorum is lost. The node restarts.
        Recover = POST "/x/cluster/recover",
            state: None, node: Receiver, token: Deny, session: Deny, peer: Deny,
            request: Empty, response: Empty;
        /// Returns the join tokens, and optionally rotates one first.
        JoinTokens = POST "/x/cluster/tokens",
            state: Lookup, node: Manager, token: Deny, session: Deny, peer: Deny,
            request: Json<TokensRequest>, response: Json<Tokens>;
        /// Describes the certificate authority and the progress of its rotation.
        InspectCa = GET "/x/cluster/ca",
            state: Response, node: Manager, token: Deny, session: Deny, peer: Deny,
            request: Empty, response: Json<CaView>;
        /// Starts a rotation of the certificate authority.
        RotateCa = POST "/x/cluster/ca",
            state: Lookup, node: Manager, token: Deny, session: Deny, peer: Deny,
            request: Json<RotateRequest>, response: Json<CaView>;
        /// Changes the settings of the cluster.
        UpdateSettings = POST "/x/cluster/settings",
            state: Lookup, node: Manager, token: Deny, session: Deny, peer: Deny,
            request: Json<ClusterUpdate>, response: Empty;
        /// Lists the moves of the rebalancing with this `operation`, and its outcome once it has one.
        ListMoves = GET "/x/cluster/rebalance",
            state: Response, node: Manager, token: Deny, session: Deny, peer: Deny,
            query: [operation], request: Empty, response: Json<RebalanceProgress>;
        /// Starts to spread running containers over the nodes again. Each `target` is `STACK` or `STACK/SERVICE`.
        Rebalance = POST "/x/cluster/rebalance",
            state: Lookup, node: Manager, token: Deny, session: Deny, peer: Deny,
            query: [target], request: Empty, response: Json<RebalancePlan>;
        /// Describes what a rebalancing would do.
        PlanRebalance = GET "/x/cluster/rebalance/plan",
            state: Response, node: Manager, token: Deny, session: Deny, peer: Deny,
            query: [target], request: Empty, response: Json<RebalancePlan>;
        /// Returns the unlock key, and optionally rotates it or changes autolock first.
        Lock = POST "/x/cluster/lock",
            state: None, node: Manager, token: Deny, session: Deny, peer: Deny,
            request: Json<LockRequest>, response: Json<LockAnswer>;
        /// Returns a backup of the cluster.
        Backup = GET "/x/cluster/backup",
            state: Response, node: Manager, token: Deny, session: Deny, peer: Deny,
            query: [volumes, images], request: Empty, response: Archive;
        /// Describes the data that a backup with volumes does not contain.
        OmittedFromBackup = GET "/x/cluster/backup/omitted",
            state: None, node: Manager, token: Deny, session: Deny, peer: Deny,
            query: [images], request: Empty, response: Json<Vec<String>>;
        /// Restores a cluster from a backup. The node restarts.
        Restore = PUT "/x/cluster/restore",
            state: None, node: Receiver, token: Deny, session: Deny, peer: Deny,
            query: [listen, advertise, until], request: Archive, response: Json<Restored>;
        /// Adds a Git source, and starts to deploy it.
        AddSource = POST "/x/sources",
            state: Lookup, node: Manager, token: Deny, session: Deny, peer: Deny,
            request: Json<NewSource>, response: Empty;
        /// Lists the Git sources, without their secrets.
        ListSources = GET "/x/sources",
            state: Response, node: Manager, token: Deny, session: Read, peer: Deny,
            request: Empty, response: Json<Vec<SourceView>>;
        /// Describes a Git source.
        InspectSource { name } = GET "/x/sources/{name}",
            state: Response, node: Manager, token: Deny, session: Deny, peer: Deny,
            request: Empty, response: Json<SourceView>;
        /// Starts to deploy a source's current commit, even if it has been tried.
        SyncSource { name } = POST "/x/sources/{name}/sync",
            state: None, node: Manager, token: Deny, session: Deny, peer: Deny,
            request: Empty, response: Empty;
        /// Stops deploying a source's commits.
        PauseSource { name } = POST "/x/sources/{name}/pause",
            state: None, node: Manager, token: Deny, session: Deny, peer: Deny,
            request: Empty, response: Empty;
        /// Resumes a paused source.
        ResumeSource { name } = POST "/x/sources/{name}/resume",
            state: None, node: Manager, token: Deny, session: Deny, peer: Deny,
            request: Empty, response: Empty;
        /// Removes a Git source. Its stack keeps running.
        DeleteSource { name } = DELETE "/x/sources/{name}",
            state: None, node: Manager, token: Deny, session: Deny, peer: Deny,
            request: Empty, response: Empty;
        /// Receives a webhook of GitHub, GitLab or Gitea, with any payload. It must be signed with the source's secret.
        SourceWebhook { name } = POST "/x/sources/{name}/webhook",
            state: None, node: Manager, token: Deny, session: Public, peer: Deny,
            request: Empty, response: Empty;
        /// Lists the problems that the cluster has now.
        ListAlerts = GET "/x/alerts",
            state: Response, node: Manager, token: Deny, session: Read, peer: Deny,
            request: Empty, response: Json<Vec<Alert>>;
        /// Sends a test message to each webhook for alerts in the cluster's settings and in this manager's.
        TestAlerts = POST "/x/alerts/test",
            state: None, node: Manager, token: Deny, session: Deny, peer: Deny,
            request: Empty, response: Json<Vec<AlertTest>>;
        /// Lists the nodes.
        ListNodes = GET "/x/nodes",
            state: Response, node: Manager, token: Allow, session: Deny, peer: Deny,
            request: Empty, response: Json<Vec<NodeView>>;
        /// Describes a node.
        InspectNode { node } = GET "/x/nodes/{node}",
            state: Response, node: Manager, token: Allow, session: Deny, peer: Deny,
            request: Empty, response: Json<NodeView>;
        /// Lists the containers of a node.
        NodeTasks { node } = GET "/x/nodes/{node}/tasks",
            state: Response, node: Manager, token: Allow, session: Deny, peer: Deny,
            request: Empty, response: Json<Vec<TaskView>>;
        /// Describes what is left on a node, and where its volumes can move.
        NodeDrain { node } = GET "/x/nodes/{node}/drain",
            state: Response, node: Manager, token: Deny, session: Deny, peer: Deny,
            request: Empty, response: Json<DrainStatus>;
        /// Moves a node's volumes to other nodes, drains it, and describes the moves.
        DrainNode { node } = POST "/x/nodes/{node}/drain",
            state: Lookup, node: Manager, token: Deny, session: Deny, peer: Deny,
            request: Empty, response: Json<Vec<String>>;
        /// Cancels the drain that is moving a node's volumes, and describes what was canceled.
        CancelDrain { node } = DELETE "/x/nodes/{node}/drain",
            state: Lookup, node: Manager, token: Deny, session: Deny, peer: Deny,
            request: Empty, response: Json<Vec<String>>;
        /// Changes a node.
        UpdateNode { node } = POST "/x/nodes/{node}",
            state: Lookup, node: Manager, token: Deny, session: Deny, peer: Deny,
            request: Json<NodeUpdate>, response: Json<NodeView>;
        /// Confirms that the host of a node is off.
        FenceNode { node } = POST "/x/nodes/{node}/fence",
            state: Lookup, node: Manager, token: Deny, session: Deny, peer: Deny,
            request: Empty, response: Empty;
        /// Removes a node from the cluster.
        DeleteNode { node } = DELETE "/x/nodes/{node}",
            state: Lookup, node: Manager, token: Deny, session: Deny, peer: Deny,
            query: [force], request: Empty, response: Json<NodeRemoved>;
        /// Creates a token for the web UI and for programs.
        CreateToken = POST "/x/ui/tokens",
            state: None, node: Manager, token: Deny, session: Deny, peer: Deny,
            request: Json<NewUiToken>, response: Created<CreatedUiToken>;
        /// Lists the tokens, without their secrets.
        ListTokens = GET "/x/ui/tokens",
            state: Response, node: Manager, token: Deny, session: Deny, peer: Deny,
            request: Empty, response: Json<Vec<UiTokenView>>;
        /// Revokes a token.
        DeleteToken { name } = DELETE "/x/ui/tokens/{name}",
            state: None, node: Receiver, token: Deny, session: Deny, peer: Deny,
            request: Empty, response: Empty;
    }
}

described_endpoints! {
    /// Transfers of volumes, images and build contexts, builds, and forwarded ports.
    enum DataEndpoint {
        /// Returns the data of a volume.
        BackUpVolume { name } = GET "/x/volumes/{name}/archive",
            state: Lookup, node: Manager, token: Deny, session: Deny, peer: Deny,
            query: [pause], request: Empty, response: Archive;
        /// Replaces the data of a volume.
        RestoreVolume { name } = PUT "/x/volumes/{name}/archive",
            state: Lookup, node: Manager, token: Deny, session: Deny, peer: Deny,
            request: Archive, response: Empty;
        /// Moves volumes to another node.
        MoveVolumes = POST "/x/volumes/move",
            state: Lookup, node: Manager, token: Deny, session: Deny, peer: Deny,
            request: Json<MoveRequest>, response: Empty;
        /// Cancels the moves, restores and rollbacks of the given volumes, and describes them.
        CancelOperations = POST "/x/operations/cancel",
            state: Lookup, node: Manager, token: Deny, session: Deny, peer: Deny,
            request: Json<Vec<String>>, response: Json<Vec<String>>;
        /// Uses the data that a node already has for a volume or a host path.
        AdoptData = POST "/x/volumes/adopt",
            state: Lookup, node: Manager, token: Deny, session: Deny, peer: Deny,
            request: Json<AdoptRequest>, response: Empty;
        /// Gives up lost data, so that its containers start without it.
        DiscardData = POST "/x/volumes/discard",
            state: Lookup, node: Manager, token: Deny, session: Deny, peer: Deny,
            request: Json<DiscardRequest>, response: Empty;
        /// Describes the backup repository.
        InspectRepository = GET "/x/repository",
            state: Response, node: Manager, token: Deny, session: Deny, peer: Deny,
            request: Empty, response: Json<RepositoryView>;
        /// Sets the backup repository, creates it if needed, and saves the cluster's state there.
        SetRepository = PUT "/x/repository",
            state: Lookup, node: Manager, token: Deny, session: Deny, peer: Deny,
            request: Json<RepositoryAccess>, response: Empty;
        /// Forgets the backup repository. Its snapshots are kept.
        UnsetRepository = DELETE "/x/repository",
            state: Lookup, node: Manager, token: Deny, session: Deny, peer: Deny,
            request: Empty, response: Empty;
        /// Lists the snapshots in the backup repository, oldest first.
        ListSnapshots = GET "/x/snapshots",
            state: Lookup, node: Manager, token: Deny, session: Deny, peer: Deny,
            request: Empty, response: Json<SnapshotList>;
        /// Takes snapshots of the given volumes. Without any: of all with `backup`, and of the cluster's state.
        TakeSnapshots = POST "/x/snapshots",
            state: Lookup, node: Manager, token: Deny, session: Deny, peer: Deny,
            request: Json<Vec<String>>, response: Json<Vec<Snapshot>>;
        /// Cancels the snapshots that users have asked for, of the given volumes or of all, and describes them.
        CancelSnapshots = POST "/x/snapshots/cancel",
            state: Lookup, node: Manager, token: Deny, session: Deny, peer: Deny,
            request: Json<Vec<String>>, response: Json<Vec<String>>;
        /// Restores volumes from the backup repository.
        RestoreSnapshots = POST "/x/snapshots/restore",
            state: Lookup, node: Manager, token: Deny, session: Deny, peer: Deny,
            request: Json<RestoreRequest>, response: Json<Vec<RestoredVolume>>;
        /// Rolls a stack back, and restores its volumes from the snapshots before the update.
        RollBackData { name } = POST "/x/stacks/{name}/restore",
            state: Lookup, node: Manager, token: Deny, session: Deny, peer: Deny,
            request: Json<DataRollbackRequest>, response: Json<DataRollback>;
        /// Connects to a TCP port in a container. After the upgrade, each side sends frames of a 16-bit big-endian length and data, and ends with an empty one.
        ForwardPort { id } = POST "/x/containers/{id}/forward",
            state: Lookup, node: ContainerHost(id), token: Deny, session: Deny, peer: Allow,
            query: [port], request: Empty, response: Relayed;
        /// Returns the files of an image.
        ImageFiles = GET "/x/images/files",
            state: None, node: Receiver, token: Deny, session: Deny, peer: Deny,
            query: [id], request: Empty, response: Archive;
        /// Returns the images for several platforms as one image, under the given names.
        ImageArchive = GET "/x/images/archive",
            state: None, node: Receiver, token: Deny, session: Deny, peer: Deny,
            query: [id, name], request: Empty, response: Archive;
        /// Returns an image without the layers that the receiver already has.
        TransferImage = GET "/x/images/transfer",
            state: None, node: Receiver, token: Deny, session: Deny, peer: Deny,
            query: [image, known, delta, base], request: Empty, response: Archive;
        /// Lists the digests of the layers of an image.
        ImageLayers = GET "/x/images/transfer/layers",
            state: None, node: Receiver, token: Deny, session: Deny, peer: Deny,
            query: [image], request: Empty, response: Json<Vec<String>>;
        /// Lists which of the given layers this node has.
        KnownLayers = GET "/x/images/transfer/known",
            state: None, node: Receiver, token: Deny, session: Deny, peer: Deny,
            query: [layer], request: Empty, response: Json<Vec<String>>;
        /// Lists the layers of an image that this node has, and possible bases for the others.
        ImageInventory = POST "/x/images/inventory",
            state: None, node: Receiver, token: Deny, session: Deny, peer: Allow,
            request: Json<InventoryRequest>, response: Json<Inventory>;
        /// Lists the pulls in progress on the nodes that receive images for a stack's pending deployments.
        ImagePulls = GET "/x/images/pulls",
            state: None, node: Receiver, token: Deny, session: Deny, peer: Deny,
            query: [stack], request: Empty, response: Json<Vec<NodeResult<Vec<PullStatus>>>>;
        /// Returns the disk usage of images on each node. The list is empty on a single host.
        ImageUsage = GET "/x/images/usage",
            state: None, node: Receiver, token: Deny, session: Deny, peer: Deny,
            request: Empty, response: Json<Vec<NodeResult<NodeDiskUsage>>>;
        /// Removes unused images or build cache on all other nodes, and returns the bytes that each has reclaimed.
        PruneNodes = POST "/x/images/prune",
            state: None, node: Receiver, token: Deny, session: Deny, peer: Deny,
            request: Json<NodePrune>, response: Json<Vec<NodeResult<u64>>>;
        /// Creates an external secret, or replaces its content and updates the services that use it.
        ReplaceSecret = PUT "/x/secrets",
            state: Lookup, node: Manager, token: Deny, session: Deny, peer: Deny,
            request: Json<SecretSpec>, response: Json<Vec<ContentRollout>>;
        /// Creates an external config, or replaces its content and updates the services that use it.
        ReplaceConfig = PUT "/x/configs",
            state: Lookup, node: Manager, token: Deny, session: Deny, peer: Deny,
            request: Json<SecretSpec>, response: Json<Vec<ContentRollout>>;
        /// Builds an image and streams its progress.
        Build = POST "/x/build",
            state: None, node: Receiver, token: Deny, session: Deny, peer: Deny,
            request: Json<BuildRequest>, response: BuildLines<BuildEvent>;
        /// Lists the files that the node's copy of a build context lacks. The copy is reserved until the client disconnects.
        OpenBuildContext = POST "/x/build/contexts",
            state: None, node: Receiver, token: Deny, session: Deny, peer: Deny,
            request: Json<ContextListing>, response: BuildLines<MissingFiles>;
        /// Adds the missing files to a build context. With `delta`, the archive is encoded against the offered bases.
        UploadBuildContext { id } = PUT "/x/build/contexts/{id}",
            state: None, node: Receiver, token: Deny, session: Deny, peer: Deny,
            query: [delta], request: Archive, response: Json<()>;
    }
}

described_endpoints! {
    /// Views across all stacks.
    enum ViewEndpoint {
        /// Streams all nodes and services, and then their changes.
        WatchOverview = GET "/x/overview/watch",
            state: None, node: Manager, token: Allow, session: Read, peer: Deny,
            query: [after], request: Empty, response: Lines<OverviewChange>;
        /// Returns the resource usage of nodes and containers over time.
        History = GET "/x/history",
            state: None, node: Receiver, token: Allow, session: Read, peer: Deny,
            query: [since, until, step, stack, service], request: Empty, response: Json<HistoryAnswer>;
        /// Streams the audit log, oldest entry first.
        Audit = GET "/x/audit",
            state: None, node: Receiver, token: Allow, session: Read, peer: Deny,
            query: [since, until, tail, follow, filters], request: Empty, response: Lines<AuditEntry>;
        /// Lists the domains of all stacks, with their certificates.
        Ingress = GET "/x/ingress",
            state: None, node: Manager, token: Allow, session: Deny, peer: Deny,
            request: Empty, response: Json<IngressStatus>;
        /// Returns the requests of each route, on all nodes together.
        IngressRequests = GET "/x/ingress/requests",
            state: None, node: Manager, token: Allow, session: Deny, peer: Deny,
            request: Empty, response: Json<IngressRequests>;
        /// Lists the scheduled services of all stacks.
        Jobs = GET "/x/jobs",
            state: Response, node: Manager, token: Allow, session: Deny, peer: Deny,
            request: Empty, response: Json<Vec<JobSummary>>;
        /// Lists the `containers`, `networks`, `volumes` or `images` that a prune would remove.
        Unused { kind } = GET "/x/unused/{kind}",
            state: Response, node: Receiver, token: Deny, session: Deny, peer: Deny,
            query: [filters], request: Empty, response: Json<Vec<String>>;
    }
}

described_endpoints! {
    /// The data that only this host has. Managers call these endpoints on the peer port.
    enum HostEndpoint {
        /// Returns the details of this host's containers, by container ID.
        Containers = GET "/x/host/containers",
            state: None, node: Receiver, token: Deny, session: Deny, peer: Allow,
            query: [size], request: Empty, response: Json<BTreeMap<ContainerId, ContainerDetails>>;
        /// Streams the events of this host's handlers. The first line is a list of past events.
        Events = GET "/x/host/events",
            state: None, node: Receiver, token: Deny, session: Deny, peer: Allow,
            request: Empty, response: Lines<HostEventLine>;
        /// Returns the resource usage of this host and its containers over time.
        History = GET "/x/host/history",
            state: None, node: Receiver, token: Deny, session: Deny, peer: Allow,
            query: [since, until, step, stack, service], request: Empty, response: Json<NodeSeries>;
        /// Returns the requests of each route on this host.
        Requests = GET "/x/host/requests",
            state: None, node: Receiver, token: Deny, session: Deny, peer: Allow,
            request: Empty, response: Json<Vec<RouteRequests>>;
        /// Streams this host's activity for a stack.
        StackActivity { name } = GET "/x/host/stacks/{name}",
            state: None, node: Receiver, token: Deny, session: Deny, peer: Allow,
            request: Empty, response: Lines<NodeActivity>;
        /// Returns the last error of each object whose operation this host is retrying.
        Errors = GET "/x/host/errors",
            state: None, node: Receiver, token: Deny, session: Deny, peer: Allow,
            request: Empty, response: Json<BTreeMap<String, String>>;
        /// Reports what this host has at the given paths.
        Paths = POST "/x/host/paths",
            state: None, node: Receiver, token: Deny, session: Deny, peer: Allow,
            request: Json<Vec<String>>, response: Json<Listing>;
        /// Compares a project's files with the stack directory on this host.
        CompareFiles { name } = POST "/x/host/stacks/{name}/plan/files",
            state: None, node: Receiver, token: Deny, session: Deny, peer: Allow,
            request: Json<ProjectListing>, response: Json<Comparison>;
        /// Updates the stack directory on this host.
        ReceiveFiles { name } = POST "/x/host/stacks/{name}/files",
            state: None, node: Receiver, token: Deny, session: Deny, peer: Allow,
            request: Archive, response: Json<SkippedFiles>;
        /// Lists the replicas whose anonymous volumes this host has.
        AnonymousVolumes = GET "/x/host/anonymous-volumes",
            state: None, node: Receiver, token: Deny, session: Deny, peer: Allow,
            request: Empty, response: Json<Vec<String>>;
        /// Reports why this host cannot use shared storage at the given paths.
        Storage = POST "/x/host/storage",
            state: None, node: Receiver, token: Deny, session: Deny, peer: Allow,
            request: Json<Vec<String>>, response: Json<BTreeMap<String, String>>;
        /// Lists the removed containers of a stack whose logs this host keeps.
        FormerContainers { name } = GET "/x/host/former/{name}",
            state: None, node: Receiver, token: Deny, session: Deny, peer: Allow,
            request: Empty, response: Json<Vec<FormerContainer>>;
        /// Returns the logs of a removed container on this host.
        FormerLogs { name, id } = GET "/x/host/former/{name}/{id}/logs",
            state: None, node: Receiver, token: Deny, session: Deny, peer: Allow,
            query: [stdout, stderr, follow, since, until, timestamps, tail, tty], request: Empty, response: Log;
        /// Deletes the logs of a stack's removed containers on this host.
        DeleteFormerLogs { name } = POST "/x/host/former/{name}/remove",
            state: None, node: Receiver, token: Deny, session: Deny, peer: Allow,
            query: [service], request: Empty, response: Empty;
        /// Returns the data of a volume on this host, without the end-of-archive marker.
        ReadVolume { name } = POST "/x/host/volumes/{name}/read",
            state: None, node: Receiver, token: Deny, session: Deny, peer: Allow,
            request: Json<ReadRequest>, response: Archive;
        /// Replaces the data of a volume on this host.
        WriteVolume { name } = POST "/x/host/volumes/{name}/write",
            state: None, node: Receiver, token: Deny, session: Deny, peer: Allow,
            request: Archive, response: Empty;
        /// Sends a volume on this host in passes, each after a line of the request.
        SendVolume { name } = POST "/x/host/volumes/{name}/send",
            state: None, node: Receiver, token: Deny, session: Deny, peer: Allow,
            request: Lines<CopyPass>, response: Archive;
        /// Receives the passes of a volume, and replaces its data on this host after the last one.
        ReceiveVolume { name } = POST "/x/host/volumes/{name}/receive",
            state: None, node: Receiver, token: Deny, session: Deny, peer: Allow,
            query: [overwrite], request: Archive, response: Lines<CopyReceipt>;
        /// Runs the build of a token or a source, which a manager has admitted.
        Build = POST "/x/host/build",
            state: None, node: Receiver, token: Deny, session: Deny, peer: Allow,
            request: Json<DelegatedBuild>, response: BuildLines<BuildEvent>;
        /// Opens a context for such a build of this stack.
        OpenBuildContext { name } = POST "/x/host/build/{name}/contexts",
            state: None, node: Receiver, token: Deny, session: Deny, peer: Allow,
            request: Json<ContextListing>, response: BuildLines<MissingFiles>;
        /// Adds the missing files to that context.
        UploadBuildContext { name, id } = PUT "/x/host/build/{name}/contexts/{id}",
            state: None, node: Receiver, token: Deny, session: Deny, peer: Allow,
            query: [delta], request: Archive, response: Json<()>;
        /// Lets another node pull an image from this host for a minute.
        GrantImage = POST "/x/host/images/grant",
            state: None, node: Receiver, token: Deny, session: Deny, peer: Allow,
            request: Json<ImagePrefetch>, response: Json<()>;
        /// Pulls an image from the other nodes.
        PrefetchImage = POST "/x/host/images/prefetch",
            state: None, node: Receiver, token: Deny, session: Deny, peer: Allow,
            request: Json<ImagePrefetch>, response: Json<()>;
        /// Lists the pulls in progress on this host.
        HostPulls = GET "/x/host/images/pulls",
            state: None, node: Receiver, token: Deny, session: Deny, peer: Allow,
            request: Empty, response: Json<Vec<PullStatus>>;
        /// Returns the disk usage of images on this host.
        HostImageUsage = GET "/x/host/images/usage",
            state: None, node: Receiver, token: Deny, session: Deny, peer: Allow,
            request: Empty, response: Json<NodeDiskUsage>;
        /// Removes unused images or build cache on this host, and returns the reclaimed bytes.
        PruneHost = POST "/x/host/images/prune",
            state: None, node: Receiver, token: Deny, session: Deny, peer: Allow,
            request: Json<NodePrune>, response: Json<u64>;
        /// Returns the status of each managed plugin on this host, by its ID.
        PluginStatuses = GET "/x/host/plugins",
            state: None, node: Receiver, token: Deny, session: Deny, peer: Allow,
            request: Empty, response: Json<BTreeMap<String, PluginStatus>>;
        /// Lets this host keep a backup repository, and returns the token that gives access to it.
        RepositoryToken = POST "/x/host/repository/token",
            state: None, node: Receiver, token: Deny, session: Deny, peer: Allow,
            request: Empty, response: Json<Secret>;
        /// Returns the ID of a backup repository, as this host finds it.
        OpenRepository = POST "/x/host/repository",
            state: None, node: Receiver, token: Deny, session: Deny, peer: Allow,
            request: Json<RepositoryAccess>, response: Json<String>;
        /// Takes a snapshot of volumes on this host.
        TakeSnapshot = POST "/x/host/snapshots",
            state: None, node: Receiver, token: Deny, session: Deny, peer: Allow,
            request: Json<TakeRequest>, response: Json<Taken>;
        /// Fetches snapshots, and then replaces the data of volumes on this host with them.
        RestoreSnapshots = POST "/x/host/snapshots/restore",
            state: None, node: Receiver, token: Deny, session: Deny, peer: Allow,
            request: Lines<RestoreStep>, response: Lines<Option<String>>;
        /// Moves or stops this host's containers, and describes the unclean stops. The daemon exits soon after the response.
        Shutdown = POST "/x/host/shutdown",
            state: None, node: Receiver, token: Deny, session: Deny, peer: Allow,
            request: Empty, response: Json<Vec<String>>;
    }
}
