//! Settings of a broker that change what happens to messages, and that spanlog does not follow.

use crate::properties::Property;

const REPLICAS: &str = "appends wait for followers only with --min-followers";
const ROLE: &str = "the options --etcd, --leader and --master control replication";
const ACCESS: &str = "it does not restrict reads or appends";
const TIMER: &str = "delayed messages are accepted with any delay, and delivered when they are due";
const TRANSACTIONS: &str = "a prepared message stays parked until it is committed or rolled back";
const LIGHT_QUEUES: &str = "each message is only added to the queue of its own topic";
const ROCKSDB: &str = "data in RocksDB is neither read nor updated";
const CHECKSUMS: &str = "recovery verifies the checksums that a record has";

/// Each key, the value with which a broker behaves like spanlog or that is its default, and what
/// spanlog does.
const KEYS: [(&str, &str, &str); 33] = [
    ("brokerRole", "ASYNC_MASTER", ROLE),
    ("haMasterAddress", "", ROLE),
    ("enableControllerMode", "false", ROLE),
    ("duplicationEnable", "false", ROLE),
    ("inSyncReplicas", "1", REPLICAS),
    ("minInSyncReplicas", "1", REPLICAS),
    ("allAckInSyncStateSet", "false", REPLICAS),
    ("brokerPermission", "6", ACCESS),
    ("aclEnable", "false", ACCESS),
    ("authenticationEnabled", "false", ACCESS),
    ("authorizationEnabled", "false", ACCESS),
    ("autoCreateTopicEnable", "true", "the first append creates a topic"),
    ("timerWheelEnable", "true", TIMER),
    ("timerMaxDelaySec", "259200", TIMER),
    ("timerStopEnqueue", "false", TIMER),
    ("timerStopDequeue", "false", TIMER),
    ("timerPrecisionMs", "1000", TIMER),
    ("rejectTransactionMessage", "false", TRANSACTIONS),
    ("transactionCheckMax", "15", TRANSACTIONS),
    ("transactionCheckInterval", "30000", TRANSACTIONS),
    ("transactionTimeOut", "6000", TRANSACTIONS),
    ("enableLmq", "false", LIGHT_QUEUES),
    ("enableMultiDispatch", "false", LIGHT_QUEUES),
    ("enableConsumeQueueExt", "false", "extended index entries are not written"),
    ("rocksdbCQDoubleWriteEnable", "false", ROCKSDB),
    ("timerRocksDBEnable", "false", ROCKSDB),
    ("transRocksDBEnable", "false", ROCKSDB),
    ("indexRocksDBEnable", "false", ROCKSDB),
    ("messageStorePlugIn", "", "segments are deleted without a copy in tiered storage"),
    ("replicasPerDiskPartition", "1", "the thresholds apply to the whole disk"),
    ("logicalDiskSpaceCleanForciblyThreshold", "0.8", "the thresholds apply to the whole disk"),
    ("checkCRCOnRecover", "true", CHECKSUMS),
    ("forceVerifyPropCRC", "false", CHECKSUMS),
];

/// Returns a warning if the property makes a broker treat messages differently.
pub fn warning(property: &Property) -> Option<String> {
    let Property { key, value, .. } = property;
    let (_, harmless, instead) = KEYS.iter().find(|row| row.0 == key)?;
    let differs = !value.trim().eq_ignore_ascii_case(harmless);
    differs.then(|| format!("ignoring {key}={}: {instead}", value.trim()))
}
