//! `switchboard topics`: topics with their subscribers.

use clap::Args;
use switchboard_wire::http::TopicList;

use super::http::{ApiClient, query};
use super::{ApiOptions, CommandError, print};

/// Examples in the long help.
const EXAMPLES: &str = r#"Examples:
  switchboard topics
  switchboard topics --prefix room: --limit 10"#;

/// Arguments of `topics`.
#[derive(Debug, Clone, Args)]
#[command(after_long_help = EXAMPLES)]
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
    let has_star = args.prefix.as_ref().is_some_and(|text| text.contains('*'));
    if has_star && list.topics.is_empty() {
        print::note("--prefix is the start of a name, not a pattern: leave the `*` out");
    }
    if !args.api.output.is_text() {
        return Ok(());
    }

    // A gateway that does not answer counts as one subscriber, which is its minimum.
    let at_least = if list.at_least { "at least " } else { "" };
    let mut table = args
        .api
        .output
        .table(&["topic", "connections", "gateways and servers"], &[]);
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
