//! Directory nodes, snapshots, backups, keys and the audit log.

use switchboard_wire::http::{
    AddMemberBody, AuditEntry, AuditList, Cluster, InApp, KeyBody, KeyCreated, KeyDetails, KeyList, LeaderAnswer,
    MemberAnswer, SnapshotTaken, StateHash, TransferLeaderBody,
};

use crate::openapi::failure::{COMPACTED, CONFLICT, NOT_FOUND, NOT_OFFERED, TIMEOUT};
use crate::openapi::operation::{Answer, Body, Operation};
use crate::openapi::parameter::{CACHED, OF_AUDIT, OF_HASH, OF_NODE, OF_READS, PAGE};

pub(super) const CLUSTER: &[Operation] = &[
    Operation {
        parameters: &[OF_NODE],
        answers: &[Answer::json::<Cluster>(200, "Directory nodes as the answering process sees them.")],
        failures: &[TIMEOUT],
        ..Operation::new("GET", "/v1/cluster", "getCluster", "List the directory nodes")
    },
    Operation {
        description: "The new node has to wait at its address, started with `--join`.",
        body: Some(Body::of::<AddMemberBody>(r#"{"id":4,"peer":"10.0.0.4:7200","role":"learner"}"#)),
        answers: &[
            Answer::json::<MemberAnswer>(200, "The node has this role."),
            Answer::json::<MemberAnswer>(202, "The node is a learner. Promote it later."),
        ],
        failures: &[NOT_FOUND, CONFLICT, TIMEOUT],
        ..Operation::new("POST", "/v1/cluster/members", "addMember", "Add a directory node")
    },
    Operation {
        answers: &[Answer::json::<MemberAnswer>(200, "The node is removed.")],
        failures: &[NOT_FOUND, CONFLICT, TIMEOUT],
        ..Operation::new("DELETE", "/v1/cluster/members/{id}", "removeMember", "Remove a directory node for ever")
    },
    Operation {
        answers: &[Answer::json::<MemberAnswer>(200, "The node is a voter.")],
        failures: &[NOT_FOUND, CONFLICT, TIMEOUT],
        ..Operation::new("POST", "/v1/cluster/members/{id}/promote", "promoteMember", "Make a learner a voter")
    },
    Operation {
        failures: &[NOT_OFFERED],
        ..Operation::new("POST", "/v1/cluster/members/{id}/demote", "demoteMember", "Reserved")
    },
    Operation {
        body: Some(Body::of::<TransferLeaderBody>(r#"{"to":2}"#)),
        answers: &[Answer::json::<LeaderAnswer>(200, "The node leads.")],
        failures: &[NOT_FOUND, CONFLICT, TIMEOUT],
        ..Operation::new("POST", "/v1/cluster/transfer-leader", "transferLeader", "Make a voter the leader")
    },
    Operation {
        description: "Only directory nodes have a state.",
        parameters: &[OF_HASH, OF_NODE, CACHED],
        answers: &[Answer::json::<StateHash>(200, "Hash of the state of the answering node.")],
        failures: &[COMPACTED, NOT_OFFERED, TIMEOUT],
        ..Operation::new("GET", "/v1/cluster/hash", "getStateHash", "Hash the state of a node")
    },
    Operation {
        description: "Only directory nodes have a state.",
        answers: &[Answer::json::<SnapshotTaken>(200, "The snapshot is on the disk of the answering node.")],
        failures: &[NOT_OFFERED, TIMEOUT],
        ..Operation::new("POST", "/v1/cluster/snapshot", "takeSnapshot", "Take a snapshot")
    },
    Operation {
        description: "Only directory nodes have a state.",
        parameters: &[OF_NODE, OF_READS],
        answers: &[Answer::of(&["application/octet-stream"], "Backup file.")],
        failures: &[NOT_OFFERED, TIMEOUT],
        ..Operation::new("GET", "/v1/cluster/backup", "downloadBackup", "Download a backup")
    },
];

pub(super) const KEYS: &[Operation] = &[
    Operation {
        parameters: &[OF_READS],
        answers: &[Answer::json::<KeyList<InApp<KeyDetails>>>(200, "Keys without their texts, ordered by name.")],
        failures: &[TIMEOUT],
        ..Operation::new("GET", "/v1/keys", "listKeys", "List keys")
    },
    Operation {
        description: "The response has the text of the key, which no other response shows.",
        body: Some(Body::of::<InApp<KeyBody>>(r#"{"name":"chat","roles":["push","read"],"ttl":"90d"}"#)),
        answers: &[Answer::json::<InApp<KeyCreated>>(201, "The new key.")],
        failures: &[CONFLICT, TIMEOUT],
        ..Operation::new("POST", "/v1/keys", "createKey", "Create a key")
    },
    Operation {
        answers: &[Answer::empty(204, "The key is revoked.")],
        failures: &[NOT_FOUND, TIMEOUT],
        ..Operation::new("DELETE", "/v1/keys/{name}", "revokeKey", "Revoke a key")
    },
    Operation {
        parameters: &[OF_AUDIT, PAGE, OF_READS],
        answers: &[Answer::json::<AuditList<InApp<AuditEntry>>>(200, "Page of entries, the newest first.")],
        failures: &[TIMEOUT],
        ..Operation::new("GET", "/v1/audit", "listAudit", "Read the audit log")
    },
];
