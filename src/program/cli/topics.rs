//! `switchboard topics`: topics with their subscribers.

use clap::Args;
use switchboard_wire::http::TopicList;

use super::http::{ApiClient, query};
use super::{ApiOptions, CommandError};

/// Arguments of `topics`.
#[derive(Debug, Clone, Args)]
pub struct TopicsArgs {
    /// Only topics with this prefix
    #[arg(long, value_name = "P")]
    pub prefix: Option<String>,
    /// Maximum number of topics in the list
    #[arg(long, default_value_t = 100)]
    pub limit: u32,
    /// API and output format.
    #[command(flatten)]
    pub api: ApiOptions,
}

/// Lists topics.
pub(super) async fn run(args: &TopicsArgs) -> Result<(), CommandError> {
    let query = query(&[
        ("prefix", args.prefix.as_deref()),
        ("limit", Some(&args.limit.to_string())),
    ]);
    let answer = ApiClient::new(&args.api)?
        .get(&format!("/v1/topics{query}"))
        .await?;
    args.api.output.body(&answer.body)?;

    let list: TopicList = answer.parse("topics")?;
    if !args.api.output.is_text() {
        return Ok(());
    }

    // A gateway that does not answer counts as one subscriber, which is its minimum.
    let at_least = if list.at_least { "at least " } else { "" };
    let mut table = args
        .api
        .output
        .table(&["topic", "connections", "gateways"], &[]);
    for topic in list.topics {
        table.row(
            [
                topic.topic,
                format!("{at_least}{}", topic.connections),
                topic.gateways.to_string(),
            ],
            [],
        );
    }
    table.show()
}
