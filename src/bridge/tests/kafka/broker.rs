//! Process of Apache's broker, from the jars in the folder that `SWITCHBOARD_TEST_KAFKA` names.

use std::path::Path;

use switchboard_test_kit::{Launch, Process, installed, poll, skip};
use tokio::net::TcpStream;

use crate::PATIENCE;

/// Any 16 bytes in base64.
const CLUSTER_ID: &str = "c3dpdGNoYm9hcmQtdGVzdA";

/// Options for a short run with little CPU time and memory.
const JVM: [&str; 3] = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmx512m"];

/// Settings for a single broker. As is usual in production, it creates no topic by itself.
const SETTINGS: &str = "
node.id=1
process.roles=broker,controller
controller.listener.names=CONTROLLER
auto.create.topics.enable=false
group.initial.rebalance.delay.ms=0
offsets.topic.num.partitions=1
offsets.topic.replication.factor=1
transaction.state.log.num.partitions=1
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
log.cleaner.backoff.ms=500
log.cleaner.dedupe.buffer.size=4000000
log.index.size.max.bytes=100000
";

/// Broker that is its own controller. Dropping it kills the process.
pub(crate) struct ApacheBroker {
    pub(crate) address: String,
    process: Process,
}

impl ApacheBroker {
    /// Starts a broker with its files in `folder`; `None` without Java or the jars.
    pub(crate) async fn start(folder: &Path, ip: &str) -> Option<Self> {
        let java = installed("java")?;
        let Ok(jars) = std::env::var("SWITCHBOARD_TEST_KAFKA") else {
            skip("SWITCHBOARD_TEST_KAFKA names no folder with Kafka's jars; run `.ci/full kafka`");
            return None;
        };

        let address = format!("{ip}:9092");
        let file = folder.join("kafka.properties").display().to_string();
        let settings = format!(
            "listeners=PLAINTEXT://{address},CONTROLLER://{ip}:9093\n\
             controller.quorum.voters=1@{ip}:9093\n\
             log.dirs={}{SETTINGS}",
            folder.join("kafka").display()
        );
        std::fs::write(&file, settings).unwrap();

        let class_path = format!("{jars}/*");
        let run = |arguments: &[&str]| {
            let launch = Launch::new(&java, Vec::new(), &folder.join("kafka.log"))
                .with_flags(&JVM)
                .with_flags(&["--class-path", &class_path])
                .with_flags(arguments);
            Process::new(launch)
        };
        let tool = "kafka.tools.StorageTool";
        let mut format = run(&[tool, "format", "-t", CLUSTER_ID, "-c", &file]);
        format.spawn().unwrap();
        let status = format.ended(PATIENCE).await;
        assert!(status.is_some_and(|it| it.success()), "{}", format.log());

        let process = run(&["kafka.Kafka", &file]);
        let mut broker = Self { address, process };
        broker.restart().await;
        Some(broker)
    }

    pub(crate) async fn kill(&mut self) {
        self.process.kill().await.unwrap();
    }

    /// Starts the process, which does not run now, and waits until it listens.
    pub(crate) async fn restart(&mut self) {
        self.process.spawn().unwrap();
        let listens = async || TcpStream::connect(&self.address).await.ok();
        let connection = poll(PATIENCE, listens).await;
        assert!(connection.is_some(), "{}", self.process.log());
    }
}
