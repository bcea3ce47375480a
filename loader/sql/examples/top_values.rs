//! Prints the most frequent values of a column: `cargo run -p loader-sql --example top_values BROKERS TOPIC COLUMN`.

use broker_client::ClientConfig;
use futures::TryStreamExt as _;
use loader_sql::arrow::util::pretty::print_batches;
use loader_sql::{Engine, Settings};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [brokers, topic, column] = arguments.as_slice() else {
        return Err("expected BROKERS TOPIC COLUMN".into());
    };
    let engine = Engine::new(Settings::new(ClientConfig::new(brokers), None))?;
    let statement = format!(
        r#"select "{column}", count(*) from "{topic}" group by 1 order by 2 desc limit 10"#
    );
    let batches: Vec<_> = engine.query(&statement).await?.try_collect().await?;
    Ok(print_batches(&batches)?)
}
