//! Brokers that reach each other over TLS and SASL.

use broker_server::ClusterConfig;

use super::*;

#[tokio::test]
async fn followers_fetch_through_the_secured_listener_and_clients_keep_to_theirs() {
    let pki = Pki::new();
    let cluster = ClusterConfig {
        zookeeper: format!(
            "{}/{}",
            test_support::zookeeper().address(),
            test_support::random_topic("secured")
        ),
        session_timeout: Duration::from_secs(30),
        listener: Some("SASL_SSL".to_owned()),
        tls: pki.trusting(),
        sasl: Some(login(Mechanism::Plain, USER, PASSWORD)),
        ..ClusterConfig::default()
    };
    let mut brokers = Vec::new();
    for node_id in [1, 2] {
        let broker = broker_with(&pki, |config| {
            (config.node_id, config.cluster) = (node_id, Some(cluster.clone()));
        })
        .await;
        // A broker answers once it has registered.
        broker.connect().await.list_offset("none", 0, -1).await;
        brokers.push(broker);
    }
    let client = Client::connect(ClientConfig {
        tls: pki.trusting(),
        ..client_of(&brokers[1], "SSL")
    })
    .await
    .unwrap();
    let known = client.cluster().await.unwrap().brokers;
    let known: Vec<String> = known
        .iter()
        .map(|broker| broker.address.to_string())
        .collect();
    assert_eq!(
        known,
        [0, 1].map(|at| brokers[at].listener("SSL").to_string())
    );
    let topic = TopicName::new("orders").unwrap();
    let made = test_support::wait_until_async(Duration::from_secs(10), || async {
        client
            .create_topic(&topic, 1, 2, &[("min.insync.replicas", "2")])
            .await
            .is_ok()
    });
    made.await.unwrap();
    let producer = client.producer(ProducerConfig::default()).unwrap();
    let delivery = producer
        .send(ProducerRecord::new(topic, "x".repeat(300_000)))
        .await
        .unwrap();
    assert_eq!(delivery.await.unwrap().offset, 0);
}
