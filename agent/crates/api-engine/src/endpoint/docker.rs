//! The endpoints of the Docker Engine API. [`endpoints`] explains the notation.

use super::declare::endpoints;

endpoints! {
    /// The engine itself, and builds.
    enum SystemEndpoint {
        Ping = GET "/_ping",
            state: None, node: Receiver, token: Allow, session: Deny, peer: Deny;
        PingHead = HEAD "/_ping",
            state: None, node: Receiver, token: Allow, session: Deny, peer: Deny;
        Version = GET "/version",
            state: None, node: Receiver, token: Allow, session: Deny, peer: Deny;
        Info = GET "/info",
            state: None, node: Receiver, token: Allow, session: Deny, peer: Deny;
        Auth = POST "/auth",
            state: None, node: Receiver, token: Deny, session: Deny, peer: Deny;
        Events = GET "/events",
            state: None, node: Receiver, token: Allow, session: Read, peer: Deny;
        Metrics = GET "/metrics",
            state: None, node: Receiver, token: Allow, session: Deny, peer: Deny;
        DiskUsage = GET "/system/df",
            state: None, node: Receiver, token: Allow, session: Deny, peer: Deny;
        Commit = POST "/commit",
            state: None, node: Receiver, token: Deny, session: Deny, peer: Deny;
        Build = POST "/build",
            state: None, node: Receiver, token: Deny, session: Deny, peer: Deny;
        CancelBuild = POST "/build/cancel",
            state: None, node: Receiver, token: Deny, session: Deny, peer: Deny;
        PruneBuildCache = POST "/build/prune",
            state: None, node: Receiver, token: Deny, session: Deny, peer: Deny;
        BuildkitSession = POST "/session",
            state: None, node: Receiver, token: Deny, session: Deny, peer: Deny;
        BuildkitGrpc = POST "/grpc",
            state: None, node: Receiver, token: Deny, session: Deny, peer: Deny;
    }
}

endpoints! {
    /// Managed plugins.
    enum PluginEndpoint {
        List = GET "/plugins",
            state: Response, node: Receiver, token: Deny, session: Deny, peer: Deny;
        Inspect { name } = GET "/plugins/{*name}/json",
            state: Response, node: Receiver, token: Deny, session: Deny, peer: Deny;
        Privileges = GET "/plugins/privileges",
            state: Lookup, node: Manager, token: Deny, session: Deny, peer: Deny;
        Pull = POST "/plugins/pull",
            state: Lookup, node: Manager, token: Deny, session: Deny, peer: Deny;
        Upgrade { name } = POST "/plugins/{*name}/upgrade",
            state: Lookup, node: Manager, token: Deny, session: Deny, peer: Deny;
        Enable { name } = POST "/plugins/{*name}/enable",
            state: Lookup, node: Manager, token: Deny, session: Deny, peer: Deny;
        Disable { name } = POST "/plugins/{*name}/disable",
            state: Lookup, node: Manager, token: Deny, session: Deny, peer: Deny;
        Set { name } = POST "/plugins/{*name}/set",
            state: Lookup, node: Manager, token: Deny, session: Deny, peer: Deny;
        Delete { name } = DELETE "/plugins/{*name}",
            state: Lookup, node: Manager, token: Deny, session: Deny, peer: Deny;
    }
}

endpoints! {
    /// Containers.
    enum ContainerEndpoint {
        List = GET "/containers/json",
            state: Response, node: Receiver, token: Allow, session: Deny, peer: Allow;
        Create = POST "/containers/create",
            state: Lookup, node: Receiver, token: Deny, session: Deny, peer: Allow;
        Prune = POST "/containers/prune",
            state: Lookup, node: Receiver, token: Deny, session: Deny, peer: Allow;
        Inspect { id } = GET "/containers/{id}/json",
            state: Response, node: Receiver, token: Allow, session: Deny, peer: Allow;
        Start { id } = POST "/containers/{id}/start",
            state: Lookup, node: Receiver, token: Deny, session: Deny, peer: Allow;
        Stop { id } = POST "/containers/{id}/stop",
            state: Lookup, node: Receiver, token: Deny, session: Deny, peer: Allow;
        Restart { id } = POST "/containers/{id}/restart",
            state: Lookup, node: Receiver, token: Deny, session: Deny, peer: Allow;
        Kill { id } = POST "/containers/{id}/kill",
            state: Lookup, node: SignalHost(id), token: Deny, session: Deny, peer: Allow;
        Pause { id } = POST "/containers/{id}/pause",
            state: Lookup, node: ContainerHost(id), token: Deny, session: Deny, peer: Allow;
        Unpause { id } = POST "/containers/{id}/unpause",
            state: Lookup, node: ContainerHost(id), token: Deny, session: Deny, peer: Allow;
        Rename { id } = POST "/containers/{id}/rename",
            state: Lookup, node: Receiver, token: Deny, session: Deny, peer: Allow;
        Update { id } = POST "/containers/{id}/update",
            state: Lookup, node: Receiver, token: Deny, session: Deny, peer: Allow;
        Delete { id } = DELETE "/containers/{id}",
            state: Lookup, node: Receiver, token: Deny, session: Deny, peer: Allow;
        DeleteLink { id, alias } = DELETE "/containers/{id}/{alias}",
            state: Lookup, node: Receiver, token: Deny, session: Deny, peer: Allow;
        Wait { id } = POST "/containers/{id}/wait",
            state: Lookup, node: Receiver, token: Deny, session: Deny, peer: Allow;
        Attach { id } = POST "/containers/{id}/attach",
            state: Lookup, node: ContainerHost(id), token: Deny, session: Deny, peer: Allow;
        Resize { id } = POST "/containers/{id}/resize",
            state: Lookup, node: ContainerHost(id), token: Deny, session: Deny, peer: Allow;
        Logs { id } = GET "/containers/{id}/logs",
            state: Lookup, node: ContainerHost(id), token: Allow, session: Read, peer: Allow;
        Top { id } = GET "/containers/{id}/top",
            state: Lookup, node: ContainerHost(id), token: Deny, session: Deny, peer: Allow;
        Stats { id } = GET "/containers/{id}/stats",
            state: Lookup, node: ContainerHost(id), token: Allow, session: Deny, peer: Allow;
        CreateExec { id } = POST "/containers/{id}/exec",
            state: Lookup, node: ContainerHost(id), token: Deny, session: Deny, peer: Allow;
        StatPath { id } = HEAD "/containers/{id}/archive",
            state: Lookup, node: ContainerHost(id), token: Deny, session: Deny, peer: Allow;
        GetArchive { id } = GET "/containers/{id}/archive",
            state: Lookup, node: ContainerHost(id), token: Deny, session: Deny, peer: Allow;
        PutArchive { id } = PUT "/containers/{id}/archive",
            state: Lookup, node: ContainerHost(id), token: Deny, session: Deny, peer: Allow;
        Export { id } = GET "/containers/{id}/export",
            state: Lookup, node: ContainerHost(id), token: Deny, session: Deny, peer: Allow;
        Changes { id } = GET "/containers/{id}/changes",
            state: Lookup, node: ContainerHost(id), token: Deny, session: Deny, peer: Allow;
        Checkpoints { id } = GET "/containers/{id}/checkpoints",
            state: Lookup, node: Receiver, token: Deny, session: Deny, peer: Allow;
    }
}

endpoints! {
    /// Exec instances.
    enum ExecEndpoint {
        Start { id } = POST "/exec/{id}/start",
            state: Lookup, node: ExecHost(id), token: Deny, session: Deny, peer: Allow;
        Resize { id } = POST "/exec/{id}/resize",
            state: Lookup, node: ExecHost(id), token: Deny, session: Deny, peer: Allow;
        Inspect { id } = GET "/exec/{id}/json",
            state: Lookup, node: ExecHost(id), token: Deny, session: Deny, peer: Allow;
    }
}

endpoints! {
    /// Images, on this node and in registries.
    enum ImageEndpoint {
        List = GET "/images/json",
            state: None, node: Receiver, token: Allow, session: Deny, peer: Deny;
        Create = POST "/images/create",
            state: None, node: Receiver, token: Deny, session: Deny, peer: Deny;
        Load = POST "/images/load",
            state: None, node: Receiver, token: Deny, session: Deny, peer: Deny;
        Prune = POST "/images/prune",
            state: None, node: Receiver, token: Deny, session: Deny, peer: Deny;
        SaveMany = GET "/images/get",
            state: None, node: Receiver, token: Deny, session: Deny, peer: Deny;
        Search = GET "/images/search",
            state: None, node: Receiver, token: Deny, session: Deny, peer: Deny;
        Inspect { name } = GET "/images/{*name}/json",
            state: None, node: Receiver, token: Allow, session: Deny, peer: Deny;
        History { name } = GET "/images/{*name}/history",
            state: None, node: Receiver, token: Allow, session: Deny, peer: Deny;
        Save { name } = GET "/images/{*name}/get",
            state: None, node: Receiver, token: Deny, session: Deny, peer: Deny;
        Attestations { name } = GET "/images/{*name}/attestations",
            state: None, node: Receiver, token: Deny, session: Deny, peer: Deny;
        Tag { name } = POST "/images/{*name}/tag",
            state: None, node: Receiver, token: Deny, session: Deny, peer: Deny;
        Push { name } = POST "/images/{*name}/push",
            state: None, node: Receiver, token: Deny, session: Deny, peer: Deny;
        Delete { name } = DELETE "/images/{*name}",
            state: None, node: Receiver, token: Deny, session: Deny, peer: Deny;
        InspectInRegistry { name } = GET "/distribution/{*name}/json",
            state: None, node: Receiver, token: Deny, session: Deny, peer: Deny;
    }
}

endpoints! {
    /// Volumes.
    enum VolumeEndpoint {
        List = GET "/volumes",
            state: Response, node: Receiver, token: Allow, session: Deny, peer: Deny;
        Create = POST "/volumes/create",
            state: Lookup, node: Receiver, token: Deny, session: Deny, peer: Deny;
        Prune = POST "/volumes/prune",
            state: Lookup, node: Receiver, token: Deny, session: Deny, peer: Deny;
        Inspect { name } = GET "/volumes/{name}",
            state: Response, node: Receiver, token: Allow, session: Deny, peer: Deny;
        Delete { name } = DELETE "/volumes/{name}",
            state: Lookup, node: Receiver, token: Deny, session: Deny, peer: Deny;
    }
}

endpoints! {
    /// Networks.
    enum NetworkEndpoint {
        List = GET "/networks",
            state: Response, node: Receiver, token: Allow, session: Deny, peer: Deny;
        Create = POST "/networks/create",
            state: Lookup, node: Receiver, token: Deny, session: Deny, peer: Deny;
        Prune = POST "/networks/prune",
            state: Lookup, node: Receiver, token: Deny, session: Deny, peer: Deny;
        Inspect { id } = GET "/networks/{id}",
            state: Response, node: Receiver, token: Allow, session: Deny, peer: Deny;
        Delete { id } = DELETE "/networks/{id}",
            state: Lookup, node: Receiver, token: Deny, session: Deny, peer: Deny;
        Connect { id } = POST "/networks/{id}/connect",
            state: Lookup, node: Receiver, token: Deny, session: Deny, peer: Deny;
        Disconnect { id } = POST "/networks/{id}/disconnect",
            state: Lookup, node: Receiver, token: Deny, session: Deny, peer: Deny;
    }
}

endpoints! {
    /// Secrets and configs.
    enum ContentEndpoint {
        ListSecrets = GET "/secrets",
            state: Response, node: Receiver, token: Deny, session: Deny, peer: Deny;
        CreateSecret = POST "/secrets/create",
            state: Lookup, node: Receiver, token: Deny, session: Deny, peer: Deny;
        InspectSecret { name } = GET "/secrets/{name}",
            state: Response, node: Receiver, token: Deny, session: Deny, peer: Deny;
        DeleteSecret { name } = DELETE "/secrets/{name}",
            state: Lookup, node: Receiver, token: Deny, session: Deny, peer: Deny;
        UpdateSecret { name } = POST "/secrets/{name}/update",
            state: Lookup, node: Receiver, token: Deny, session: Deny, peer: Deny;
        ListConfigs = GET "/configs",
            state: Response, node: Receiver, token: Deny, session: Deny, peer: Deny;
        CreateConfig = POST "/configs/create",
            state: Lookup, node: Receiver, token: Deny, session: Deny, peer: Deny;
        InspectConfig { name } = GET "/configs/{name}",
            state: Response, node: Receiver, token: Deny, session: Deny, peer: Deny;
        DeleteConfig { name } = DELETE "/configs/{name}",
            state: Lookup, node: Receiver, token: Deny, session: Deny, peer: Deny;
        UpdateConfig { name } = POST "/configs/{name}/update",
            state: Lookup, node: Receiver, token: Deny, session: Deny, peer: Deny;
    }
}

endpoints! {
    /// The cluster, its nodes, services and tasks.
    enum SwarmEndpoint {
        Inspect = GET "/swarm",
            state: Response, node: Manager, token: Deny, session: Deny, peer: Deny;
        UnlockKey = GET "/swarm/unlockkey",
            state: None, node: Manager, token: Deny, session: Deny, peer: Deny;
        Init = POST "/swarm/init",
            state: None, node: Receiver, token: Deny, session: Deny, peer: Deny;
        Join = POST "/swarm/join",
            state: None, node: Receiver, token: Deny, session: Deny, peer: Deny;
        Leave = POST "/swarm/leave",
            state: None, node: Receiver, token: Deny, session: Deny, peer: Deny;
        Update = POST "/swarm/update",
            state: Lookup, node: Manager, token: Deny, session: Deny, peer: Deny;
        Unlock = POST "/swarm/unlock",
            state: None, node: Manager, token: Deny, session: Deny, peer: Deny;
        ListNodes = GET "/nodes",
            state: Response, node: Manager, token: Allow, session: Deny, peer: Deny;
        InspectNode { id } = GET "/nodes/{id}",
            state: Response, node: Manager, token: Allow, session: Deny, peer: Deny;
        UpdateNode { id } = POST "/nodes/{id}/update",
            state: Lookup, node: Manager, token: Deny, session: Deny, peer: Deny;
        DeleteNode { id } = DELETE "/nodes/{id}",
            state: Lookup, node: Manager, token: Deny, session: Deny, peer: Deny;
        ListServices = GET "/services",
            state: Response, node: Manager, token: Allow, session: Deny, peer: Deny;
        CreateService = POST "/services/create",
            state: Lookup, node: Manager, token: Deny, session: Deny, peer: Deny;
        InspectService { id } = GET "/services/{id}",
            state: Response, node: Manager, token: Allow, session: Deny, peer: Deny;
        DeleteService { id } = DELETE "/services/{id}",
            state: Lookup, node: Manager, token: Deny, session: Deny, peer: Deny;
        UpdateService { id } = POST "/services/{id}/update",
            state: Lookup, node: Manager, token: Deny, session: Deny, peer: Deny;
        ServiceLogs { id } = GET "/services/{id}/logs",
            state: Lookup, node: Manager, token: Allow, session: Read, peer: Deny;
        ListTasks = GET "/tasks",
            state: Response, node: Manager, token: Allow, session: Deny, peer: Deny;
        InspectTask { id } = GET "/tasks/{id}",
            state: Response, node: Manager, token: Allow, session: Deny, peer: Deny;
        TaskLogs { id } = GET "/tasks/{id}/logs",
            state: Lookup, node: Manager, token: Allow, session: Deny, peer: Deny;
    }
}
