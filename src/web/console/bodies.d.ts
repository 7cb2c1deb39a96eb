/**
 * Bodies of the answers of the HTTP API, generated from its description by
 * `UPDATE_GOLDEN=1 cargo test --workspace --test cluster openapi::the_console`.
 */

export type paths = Record<string, never>;
export type webhooks = Record<string, never>;
export interface components {
    schemas: {
        AppDeadLetter: {
            at: string;
            attempts: number;
            error: string;
            event: {
                [key: string]: unknown;
            };
        };
        AppDeliveries: {
            dropped: number;
            revision: number;
            waiting: number;
            webhooks: components["schemas"]["AppReceiverStatus"][];
        };
        AppDetails: {
            batch_events_max: number;
            client_events: boolean;
            client_events_per_second: number;
            clients_without_token: boolean;
            connections_max: number;
            created: string;
            enabled: boolean;
            event_bytes_max: number;
            events_per_second: number;
            fixed: boolean;
            id: string;
            key?: string;
            presence_grace_ms: number;
            presence_members_max: number;
            previous_secret_expires?: string;
            revision: number;
            secret?: string;
            subscription_count: boolean;
            webhooks: components["schemas"]["AppWebhook"][];
        };
        AppEvent: "channel_occupied" | "channel_vacated" | "member_added" | "member_removed" | "client_event" | "cache_miss" | "subscription_count";
        AppList: {
            apps: components["schemas"]["AppDetails"][];
            revision: number;
        };
        AppReceiverStatus: {
            dead: number;
            delivered: number;
            failing?: components["schemas"]["WebhookFailing"];
            letters: components["schemas"]["AppDeadLetter"][];
            url: string;
        };
        AppStreams: {
            app: string | null;
            bytes: number;
            messages: number;
            streams: number;
        };
        AppWebhook: {
            batch: boolean;
            channel_prefix: string;
            events: components["schemas"]["AppEvent"][];
            url: string;
        };
        Applied: "no" | "unknown";
        AuditEntry: {
            action: string;
            app?: string;
            at: string;
            from: string;
            key: string | null;
            process: string;
            request_id: string;
            status: number;
            target: string;
        };
        AuditList: {
            entries: components["schemas"]["AuditEntry"][];
            next_cursor: string | null;
            revision: number;
        };
        BanAnswer: {
            disconnected: number;
            pending: string[];
            reason: string | null;
            revision: number;
            until: string | null;
            user: string;
        };
        BanList: {
            bans: components["schemas"]["BannedBody"][];
            next_cursor: string | null;
            revision: number;
        };
        BannedBody: {
            reason: string | null;
            revision: number;
            until: string | null;
            user: string;
        };
        CallResponse: {
            connection: string;
            error?: components["schemas"]["HandlerError"];
            gateway: string;
            granted: number;
            id: string;
            reply?: unknown;
        };
        Cluster: {
            applied: number;
            changing: boolean;
            cluster: string;
            cluster_id: string | null;
            committed: number;
            leader: number | null;
            loading: number[];
            members: components["schemas"]["Member"][];
            node: number | null;
            quorum: number;
            term: number;
        };
        ConnectionBody: {
            connected_at: string;
            device: string | null;
            epoch: number;
            gateway: string;
            granted: number;
            id: string;
            meta: {
                [key: string]: unknown;
            };
            meta_version: number;
            remote: string | null;
            user?: string;
        };
        ConnectionList: {
            connections: components["schemas"]["ConnectionBody"][];
            next_cursor: string | null;
            revision: number;
            unknown?: string[];
        };
        DeadLetterBody: {
            at: string;
            attempts: number;
            error: string;
            event: components["schemas"]["Event"];
        };
        DeadLetters: {
            dead: number;
            letters: components["schemas"]["DeadLetterBody"][];
            revision: number;
        };
        Diagnosis: {
            findings: components["schemas"]["Finding"][];
            headline: string;
            level: components["schemas"]["FindingLevel"] | null;
            processes: components["schemas"]["Process"][];
        };
        DisconnectAnswer: {
            disconnected: number;
            pending: string[];
            revision: number;
        };
        DrainAnswer: {
            connections: number | null;
            deadline_ms: number;
            gateway: string;
            jitter_ms: number;
            live: boolean;
            rate_per_s: number;
            redirect_to: string[];
            revision: number;
            streams: number | null;
        };
        EndedServer: {
            advice: string;
            age_ms: number;
            app: string | null;
            application: string | null;
            carrier: string;
            cause: components["schemas"]["ServerEndCause"];
            connections: number;
            epoch: number;
            group: string;
            host: string | null;
            key: string | null;
            name: string;
        };
        ErrorBody: {
            error: components["schemas"]["ErrorDetail"];
        } & {
            [key: string]: unknown;
        };
        ErrorCode: "bad_request" | "unauthorized" | "forbidden" | "not_found" | "offline" | "conflict" | "fenced" | "too_large" | "rate_limited" | "unavailable" | "timeout" | "compacted" | "gone" | "not_implemented" | "connection_limit" | "method_not_allowed";
        ErrorDetail: {
            applied?: components["schemas"]["Applied"];
            code: components["schemas"]["ErrorCode"];
            leader?: string;
            message: string;
            owner?: components["schemas"]["OwnerBody"];
            temporary: boolean;
        };
        Event: {
            at?: string;
            cause?: string;
            connection?: string;
            count?: number;
            device?: string;
            epoch?: number;
            gateway?: string;
            granted?: number;
            mark?: string;
            meta?: {
                [key: string]: unknown;
            };
            meta_version?: number;
            n?: number;
            position?: string;
            reason?: components["schemas"]["Reason"];
            revision: number;
            topic?: string;
            type: "user.online" | "user.offline" | "connection.opened" | "connection.closed" | "meta.changed" | "topic.joined" | "topic.left" | "gateway.up" | "gateway.down" | "gateway.draining" | "gateway.undrained" | "member.joined" | "member.left" | "topic.occupied" | "topic.vacated" | "inbox.unconfirmed" | "progress";
            user?: string;
        };
        FailingGateway: {
            age_ms: number;
            gateway: string;
            process: string;
            pushes: number;
            status: components["schemas"]["TargetStatus"];
        };
        Finding: {
            app: string | null;
            effect: string | null;
            group: string | null;
            kind: string;
            level: components["schemas"]["FindingLevel"];
            name: string | null;
            remedy: string;
            subject: components["schemas"]["Subject"];
            text: string;
            title: string;
        };
        FindingLevel: "bad" | "warn";
        Gateway: {
            api?: string;
            carrier?: string;
            connections: number;
            draining: boolean;
            epoch: number;
            id: string;
            lease_ms: number;
            lease_remaining_ms: number | null;
            url: string | null;
            weight: number;
        };
        GatewayOnPath: {
            is_carrier: boolean;
            name: string;
            state: components["schemas"]["GatewayState"];
        };
        GatewayState: "serving" | "draining" | "silent" | "unreachable" | "gone" | "unknown";
        Gateways: {
            backoff: components["schemas"]["ReconnectBackoff"];
            drained_absent?: string[];
            gateways: components["schemas"]["Gateway"][];
            revision: number;
        };
        HandlerError: {
            code: string;
            data?: unknown;
            message: string;
        };
        HistoryBody: {
            ban: components["schemas"]["BannedBody"] | null;
            events: components["schemas"]["Event"][];
            last_end: components["schemas"]["LastEnd"] | null;
            logout: components["schemas"]["LogoutAnswer"] | null;
            oldest_revision: number;
        };
        InboxState: {
            confirmed: string;
            unconfirmed: number;
        };
        Info: {
            cluster: string;
            cluster_id: string | null;
            id: string;
            nonce: string;
            role: "directory" | "gateway";
            uptime_ms: number;
            version: string;
        };
        KeyCreated: {
            app?: string;
            created: string;
            expires: string | null;
            key: string;
            name: string;
            rate_per_second: number;
            revision: number;
            roles: ("read" | "push" | "control" | "gateway" | "admin")[];
            topics: string[];
            users: string[];
        };
        KeyDetails: {
            app?: string;
            created: string;
            expires: string | null;
            name: string;
            rate_per_second: number;
            roles: ("read" | "push" | "control" | "gateway" | "admin")[];
            topics: string[];
            users: string[];
        };
        KeyList: {
            keys: components["schemas"]["KeyDetails"][];
            revision: number;
        };
        KeyUse: "required" | "accepted" | "ignored";
        LastEnd: {
            advice: string;
            at: string;
            cause: string;
            connection: string;
            epoch: number;
            gateway: string;
            reason: string;
        };
        LeaderAnswer: {
            leader: number;
            revision: number;
        };
        LogoutAnswer: {
            issued_before: string;
            revision: number;
            until: string;
            user: string;
        };
        LostGateway: {
            age_ms: number;
            connections: number;
            epoch: number;
            has_died: boolean;
            is_back: boolean;
            missing: number;
            name: string;
            sampled: number;
        };
        Member: {
            api: string;
            applied: number | null;
            id: number;
            lag: number | null;
            last_log: number | null;
            peer: string;
            role: "voter" | "learner";
            short_of_space: number | null;
            state: "leader" | "follower" | "candidate" | "learner" | "unknown";
        };
        MemberAnswer: {
            id: number;
            message?: string;
            revision: number;
            role: components["schemas"]["MemberRole"];
        };
        MemberRole: "learner" | "voter" | "removed";
        MemberRuleInfo: {
            grace_ms: number;
            name: string;
            topics: string[];
        };
        MemberRuleList: {
            revision: number;
            rules: components["schemas"]["MemberRuleInfo"][];
        };
        MessagePage: {
            confirmed?: string;
            messages: components["schemas"]["StoredMessageBody"][];
            more: boolean;
            position: string;
            recovered: boolean;
            unconfirmed?: number;
        };
        MessageRuleDetails: {
            age_s: number;
            bytes: number;
            count: number;
            name: string;
            topics: string[];
            unconfirmed_after_s?: number;
            users: string[];
        };
        MessageRuleList: {
            revision: number;
            rules: components["schemas"]["MessageRuleDetails"][];
        };
        MessageStoreCompacted: {
            file_bytes: number;
            file_bytes_before: number;
        };
        MessageStoreDetails: {
            engine: components["schemas"]["StoreEngine"] | null;
            node: number | null;
        };
        MessageStoreReport: {
            bytes?: number;
            bytes_max?: number;
            engine: components["schemas"]["StoreEngine"] | null;
            full_apps?: string[];
            in_use?: boolean;
            message?: string;
            node: number | null;
            state?: components["schemas"]["StoreState"];
        };
        MessagesDeleted: {
            deleted: number;
        };
        MessagesRestored: {
            conflicting: number;
            expired: number;
            first_without_rule?: string;
            present: number;
            restored: number;
            room_error?: string;
            without_room: number;
            without_rule: number;
        };
        MetaAnswer: {
            meta_version: number;
            revision: number;
        };
        NodeStall: {
            node: number;
            part: components["schemas"]["StalledPart"];
        };
        OpAnswer: {
            connection?: string;
            error?: components["schemas"]["ErrorDetail"];
            existed?: boolean;
            granted?: number;
            meta_version?: number;
            ok?: boolean;
            pending?: boolean;
            superseded?: string[];
        };
        OutageCause: "directory" | "message_store";
        OwnerBody: {
            connection: string;
            device: string | null;
            gateway: string;
            granted: number;
            live: boolean;
            url?: string;
        };
        Process: {
            id: string;
            report: components["schemas"]["ProcessReport"] | null;
            role: components["schemas"]["ProcessRole"];
            version: string | null;
        };
        ProcessList: {
            processes: components["schemas"]["Process"][];
        };
        ProcessReport: {
            dropped_log_lines: number;
            format?: number;
            is_confirmed: boolean;
            lacks_commits?: boolean;
            lost_gateways?: components["schemas"]["LostGateway"][];
            refused?: components["schemas"]["RefusedClients"][];
            stalls?: components["schemas"]["NodeStall"][];
            token_secrets?: number[];
            unready?: string;
            welcomed?: number;
        };
        ProcessRole: "directory" | "gateway";
        PushAnswer: {
            delivered: number;
            failed: number;
            id: string;
            offline?: boolean;
            outcome: components["schemas"]["PushOutcome"];
            position?: string;
            queued?: number;
            reply_errors?: number;
            results: components["schemas"]["PushTarget"][];
            revision: number;
            stale?: boolean;
            unanswered?: string[];
        };
        PushBatchAnswer: {
            results: components["schemas"]["PushResult"][];
            stale?: boolean;
        };
        PushCounts: {
            delivered: number;
            failed: number;
            missed: number;
            offline: number;
            unavailable: number;
        };
        PushOutage: {
            age_ms: number;
            cause: components["schemas"]["OutageCause"];
            message: string;
            process: string;
        };
        PushOutcome: "delivered" | "partial" | "failed" | "accepted";
        PushResult: components["schemas"]["PushAnswer"] | components["schemas"]["ErrorBody"];
        PushStats: {
            failing: components["schemas"]["FailingGateway"][];
            interval_ms: number;
            intervals: components["schemas"]["PushCounts"][];
            outages: components["schemas"]["PushOutage"][];
            shared_deliver_url: string[];
            unknown: string[];
            without_deliver_url: string[];
        };
        PushTarget: {
            connection: string;
            epoch: number;
            gateway: string;
            reply?: unknown;
            reply_error?: "listener_failed" | "too_large" | "invalid" | "dropped" | "missing";
            status: components["schemas"]["TargetStatus"];
        };
        Reason: "closed" | "expired" | "died" | "kicked" | "superseded" | "drained" | "replaced" | "no_pong" | "slow_consumer";
        ReconnectBackoff: {
            base_ms: number;
            factor: number;
            jitter: number;
            max_ms: number;
        };
        RefusedClients: {
            addresses?: number;
            age_ms: number;
            count: number;
            reason: string;
        };
        RefusedStream: {
            age_ms: number;
            app: string | null;
            application: string | null;
            cause: components["schemas"]["StreamRefusalCause"];
            count: number;
            host: string | null;
            key: string | null;
            lasting_ms: number;
            message: string;
            pids: number[];
            process: string;
            remote: string;
        };
        ReleaseRequest: {
            code: number;
            connection: string;
            reason?: string;
        };
        Rights: {
            cluster_id?: string;
            key: components["schemas"]["KeyDetails"] | null;
            keys: components["schemas"]["KeyUse"];
        };
        RuleTopics: {
            complete: boolean;
            next_cursor: string | null;
            revision: number;
            rule: string;
            topics: string[];
            unknown: string[];
        };
        Server: {
            app: string | null;
            application: string | null;
            carrier: string;
            connections: number;
            draining: boolean;
            epoch: number;
            group: string;
            host: string | null;
            key: string | null;
            lease_ms: number;
            lease_remaining_ms: number | null;
            library: string | null;
            name: string;
            pid: number | null;
            remote: string | null;
            state: components["schemas"]["ServerState"];
            version: string | null;
        };
        ServerApplication: {
            app: string | null;
            carriers: string[];
            connections: number;
            ends: components["schemas"]["ServerEndCounts"];
            hosts: string[];
            keys: string[];
            libraries: string[];
            name: string;
            servers: number;
            unwell: number;
        };
        ServerEndCause: "closed" | "crashed" | "cut_off" | "key_revoked";
        ServerEndCounts: {
            closed: number;
            crashed: number;
            cut_off: number;
            key_revoked: number;
        };
        ServerFinding: {
            app: string | null;
            group: string | null;
            kind: string;
            level: components["schemas"]["FindingLevel"];
            remedy: string;
            text: string;
            title: string;
        };
        ServerList: {
            applications: components["schemas"]["ServerApplication"][];
            ended: components["schemas"]["EndedServer"][];
            findings: components["schemas"]["ServerFinding"][];
            refused: components["schemas"]["RefusedStream"][];
            revision: number;
            servers: components["schemas"]["Server"][];
            unknown: string[];
            window_ms: number;
        };
        ServerState: "serving" | "stalled" | "silent" | "detached" | "unknown";
        SessionMemberRules: {
            topics?: string[];
            version: number;
        };
        SnapshotTaken: {
            revision: number;
        };
        StalledPart: "disk" | "apply" | "requests";
        StateHash: {
            connections: number;
            invariants?: string;
            revision: number;
            sessions: number;
            sha256: string;
        };
        Stats: {
            connections: number;
            gateways: components["schemas"]["Gateway"][];
            revision: number;
            topics: number | null;
            users: number;
        };
        StoreEngine: "embedded" | "redis";
        StoreState: "ready" | "full" | "unavailable" | "unknown";
        StoredMessageBody: {
            at: string;
            data?: unknown;
            data_b64?: string;
            devices?: string[];
            event?: string;
            id: string;
            position: string;
        };
        StreamDetails: {
            app: string;
            bytes: number;
            messages: number;
            rule: string | null;
            topic?: string;
            user?: string;
        };
        StreamList: {
            apps: components["schemas"]["AppStreams"][];
            complete: boolean;
            streams: components["schemas"]["StreamDetails"][];
        };
        StreamRefusalCause: "key" | "role" | "app" | "limit" | "draining" | "name_taken" | "not_a_gateway" | "other";
        Subject: "nodes" | "store" | "gateways" | "servers" | "clients" | "webhooks" | "cluster";
        SubscribeAnswer: {
            connections: number;
            refused?: components["schemas"]["SubscribeRefused"][];
            revision: number;
            unanswered?: string[];
        };
        SubscribeRefused: {
            code: string;
            connection: string;
            message: string;
            temporary: boolean;
        };
        SyncAnswer: {
            draining: boolean;
            error?: components["schemas"]["ErrorDetail"];
            granted: (number | null)[];
            member_rules?: components["schemas"]["SessionMemberRules"];
            renew_every_ms: number;
            requests: components["schemas"]["ReleaseRequest"][];
            results: components["schemas"]["OpAnswer"][];
            revision: number;
            serve_ms: number;
            session: string;
            warning?: string;
        };
        TargetStatus: "acked" | "written" | "gone" | "fenced" | "slow" | "unreachable" | "timeout" | "queued" | "refused";
        TopicBody: {
            at_least: boolean;
            connections: number;
            gateways: string[];
            revision: number;
            topic: string;
        };
        TopicCount: {
            connections: number;
            gateways: number;
            topic: string;
        };
        TopicList: {
            at_least: boolean;
            revision: number;
            topics: components["schemas"]["TopicCount"][];
        };
        TopicMember: {
            connection: string;
            user: string;
        };
        TopicMembers: {
            members: components["schemas"]["TopicMember"][];
            next_cursor: string | null;
            revision: number;
            unknown: string[];
        };
        TopicUsers: {
            complete: boolean;
            next_cursor: string | null;
            revision: number;
            topic: string;
            unknown: string[];
            users: string[];
        };
        UserBody: {
            connections: components["schemas"]["ConnectionBody"][];
            last_seen: string | null;
            online: boolean;
            revision?: number;
            user: string;
        };
        UserDiagnosis: {
            ban: components["schemas"]["BannedBody"] | null;
            ended_server: components["schemas"]["EndedServer"] | null;
            findings: components["schemas"]["Finding"][];
            gateways: components["schemas"]["GatewayOnPath"][];
            last_close: string | null;
            last_end: components["schemas"]["LastEnd"] | null;
            logout: components["schemas"]["LogoutAnswer"] | null;
            next_step: string;
            online: boolean;
            pushes_may_fail: boolean;
            servers: components["schemas"]["Server"][];
            topics: string[] | null;
            unknown: string[];
        };
        UserPushed: {
            as_of_revision?: number;
            delivered?: number;
            failed?: number;
            offline?: boolean;
            outcome: "delivered" | "partial" | "failed" | "accepted" | "offline" | "unavailable" | "timeout" | "forbidden";
            position?: string;
            queued?: number;
            reply_errors?: number;
            user: string;
        };
        UserTopic: {
            connections: number;
            member?: boolean;
            topic: string;
        };
        UserTopics: {
            complete?: boolean;
            next_cursor?: string;
            revision: number;
            topics: components["schemas"]["UserTopic"][];
            unknown: string[];
        };
        UsersBody: {
            revision: number;
            users: {
                [key: string]: components["schemas"]["UserBody"];
            };
        };
        UsersPushAnswer: {
            id: string;
            outcomes: {
                [key: string]: number;
            };
            results: components["schemas"]["UserPushed"][];
            revision: number;
            stale?: boolean;
        };
        WebhookAnswer: {
            id: string;
            name?: string;
            offline_after_ms?: number;
            prefix?: string;
            revision: number;
            secret?: string;
            types?: string[];
            url: string;
            user?: string;
            warnings?: string[];
        };
        WebhookBehind: {
            mark: string;
            user: string | null;
        };
        WebhookFailing: {
            error: string;
            since: string;
        };
        WebhookList: {
            paused?: boolean;
            revision: number;
            webhooks: components["schemas"]["WebhookStatus"][];
        };
        WebhookStatus: {
            behind: components["schemas"]["WebhookBehind"][];
            dead: number;
            delivered: number;
            ended?: boolean;
            failing: components["schemas"]["WebhookFailing"] | null;
            id: string;
            mark: string;
            name?: string;
            offline_after_ms?: number;
            paused?: boolean;
            prefix: string | null;
            signed: boolean;
            types: string[];
            url: string;
            user: string | null;
        };
    };
    responses: never;
    parameters: never;
    requestBodies: never;
    headers: never;
    pathItems: never;
}
export type AppDeadLetter = components['schemas']['AppDeadLetter'];
export type AppDeliveries = components['schemas']['AppDeliveries'];
export type AppDetails = components['schemas']['AppDetails'];
export type AppEvent = components['schemas']['AppEvent'];
export type AppList = components['schemas']['AppList'];
export type AppReceiverStatus = components['schemas']['AppReceiverStatus'];
export type AppStreams = components['schemas']['AppStreams'];
export type AppWebhook = components['schemas']['AppWebhook'];
export type Applied = components['schemas']['Applied'];
export type AuditEntry = components['schemas']['AuditEntry'];
export type AuditList = components['schemas']['AuditList'];
export type BanAnswer = components['schemas']['BanAnswer'];
export type BanList = components['schemas']['BanList'];
export type BannedBody = components['schemas']['BannedBody'];
export type CallResponse = components['schemas']['CallResponse'];
export type Cluster = components['schemas']['Cluster'];
export type ConnectionBody = components['schemas']['ConnectionBody'];
export type ConnectionList = components['schemas']['ConnectionList'];
export type DeadLetterBody = components['schemas']['DeadLetterBody'];
export type DeadLetters = components['schemas']['DeadLetters'];
export type Diagnosis = components['schemas']['Diagnosis'];
export type DisconnectAnswer = components['schemas']['DisconnectAnswer'];
export type DrainAnswer = components['schemas']['DrainAnswer'];
export type EndedServer = components['schemas']['EndedServer'];
export type ErrorBody = components['schemas']['ErrorBody'];
export type ErrorCode = components['schemas']['ErrorCode'];
export type ErrorDetail = components['schemas']['ErrorDetail'];
export type Event = components['schemas']['Event'];
export type FailingGateway = components['schemas']['FailingGateway'];
export type Finding = components['schemas']['Finding'];
export type FindingLevel = components['schemas']['FindingLevel'];
export type Gateway = components['schemas']['Gateway'];
export type GatewayOnPath = components['schemas']['GatewayOnPath'];
export type GatewayState = components['schemas']['GatewayState'];
export type Gateways = components['schemas']['Gateways'];
export type HandlerError = components['schemas']['HandlerError'];
export type HistoryBody = components['schemas']['HistoryBody'];
export type InboxState = components['schemas']['InboxState'];
export type Info = components['schemas']['Info'];
export type KeyCreated = components['schemas']['KeyCreated'];
export type KeyDetails = components['schemas']['KeyDetails'];
export type KeyList = components['schemas']['KeyList'];
export type KeyUse = components['schemas']['KeyUse'];
export type LastEnd = components['schemas']['LastEnd'];
export type LeaderAnswer = components['schemas']['LeaderAnswer'];
export type LogoutAnswer = components['schemas']['LogoutAnswer'];
export type LostGateway = components['schemas']['LostGateway'];
export type Member = components['schemas']['Member'];
export type MemberAnswer = components['schemas']['MemberAnswer'];
export type MemberRole = components['schemas']['MemberRole'];
export type MemberRuleInfo = components['schemas']['MemberRuleInfo'];
export type MemberRuleList = components['schemas']['MemberRuleList'];
export type MessagePage = components['schemas']['MessagePage'];
export type MessageRuleDetails = components['schemas']['MessageRuleDetails'];
export type MessageRuleList = components['schemas']['MessageRuleList'];
export type MessageStoreCompacted = components['schemas']['MessageStoreCompacted'];
export type MessageStoreDetails = components['schemas']['MessageStoreDetails'];
export type MessageStoreReport = components['schemas']['MessageStoreReport'];
export type MessagesDeleted = components['schemas']['MessagesDeleted'];
export type MessagesRestored = components['schemas']['MessagesRestored'];
export type MetaAnswer = components['schemas']['MetaAnswer'];
export type NodeStall = components['schemas']['NodeStall'];
export type OpAnswer = components['schemas']['OpAnswer'];
export type OutageCause = components['schemas']['OutageCause'];
export type OwnerBody = components['schemas']['OwnerBody'];
export type Process = components['schemas']['Process'];
export type ProcessList = components['schemas']['ProcessList'];
export type ProcessReport = components['schemas']['ProcessReport'];
export type ProcessRole = components['schemas']['ProcessRole'];
export type PushAnswer = components['schemas']['PushAnswer'];
export type PushBatchAnswer = components['schemas']['PushBatchAnswer'];
export type PushCounts = components['schemas']['PushCounts'];
export type PushOutage = components['schemas']['PushOutage'];
export type PushOutcome = components['schemas']['PushOutcome'];
export type PushResult = components['schemas']['PushResult'];
export type PushStats = components['schemas']['PushStats'];
export type PushTarget = components['schemas']['PushTarget'];
export type Reason = components['schemas']['Reason'];
export type ReconnectBackoff = components['schemas']['ReconnectBackoff'];
export type RefusedClients = components['schemas']['RefusedClients'];
export type RefusedStream = components['schemas']['RefusedStream'];
export type ReleaseRequest = components['schemas']['ReleaseRequest'];
export type Rights = components['schemas']['Rights'];
export type RuleTopics = components['schemas']['RuleTopics'];
export type Server = components['schemas']['Server'];
export type ServerApplication = components['schemas']['ServerApplication'];
export type ServerEndCause = components['schemas']['ServerEndCause'];
export type ServerEndCounts = components['schemas']['ServerEndCounts'];
export type ServerFinding = components['schemas']['ServerFinding'];
export type ServerList = components['schemas']['ServerList'];
export type ServerState = components['schemas']['ServerState'];
export type SessionMemberRules = components['schemas']['SessionMemberRules'];
export type SnapshotTaken = components['schemas']['SnapshotTaken'];
export type StalledPart = components['schemas']['StalledPart'];
export type StateHash = components['schemas']['StateHash'];
export type Stats = components['schemas']['Stats'];
export type StoreEngine = components['schemas']['StoreEngine'];
export type StoreState = components['schemas']['StoreState'];
export type StoredMessageBody = components['schemas']['StoredMessageBody'];
export type StreamDetails = components['schemas']['StreamDetails'];
export type StreamList = components['schemas']['StreamList'];
export type StreamRefusalCause = components['schemas']['StreamRefusalCause'];
export type Subject = components['schemas']['Subject'];
export type SubscribeAnswer = components['schemas']['SubscribeAnswer'];
export type SubscribeRefused = components['schemas']['SubscribeRefused'];
export type SyncAnswer = components['schemas']['SyncAnswer'];
export type TargetStatus = components['schemas']['TargetStatus'];
export type TopicBody = components['schemas']['TopicBody'];
export type TopicCount = components['schemas']['TopicCount'];
export type TopicList = components['schemas']['TopicList'];
export type TopicMember = components['schemas']['TopicMember'];
export type TopicMembers = components['schemas']['TopicMembers'];
export type TopicUsers = components['schemas']['TopicUsers'];
export type UserBody = components['schemas']['UserBody'];
export type UserDiagnosis = components['schemas']['UserDiagnosis'];
export type UserPushed = components['schemas']['UserPushed'];
export type UserTopic = components['schemas']['UserTopic'];
export type UserTopics = components['schemas']['UserTopics'];
export type UsersBody = components['schemas']['UsersBody'];
export type UsersPushAnswer = components['schemas']['UsersPushAnswer'];
export type WebhookAnswer = components['schemas']['WebhookAnswer'];
export type WebhookBehind = components['schemas']['WebhookBehind'];
export type WebhookFailing = components['schemas']['WebhookFailing'];
export type WebhookList = components['schemas']['WebhookList'];
export type WebhookStatus = components['schemas']['WebhookStatus'];
export type $defs = Record<string, never>;
export type operations = Record<string, never>;
