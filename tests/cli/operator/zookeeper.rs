//! A cluster that gets its login at ZooKeeper later.

use broker_client::zookeeper::api::{self, Acls, CreateMode, Permission};
use test_support::{ZooKeeper, ZooKeeperOptions, wait_until};

use super::{Node, PATIENCE, block_on, has};
use crate::write;

/// Returns the nodes that a client without a login may change, and those that it may not read.
async fn open_and_private(address: &str) -> [Vec<String>; 2] {
    let client = api::Client::connect(address).await.unwrap();
    let (mut pending, mut open, mut private) = (vec!["/c".to_owned()], Vec::new(), Vec::new());
    while let Some(path) = pending.pop() {
        match (
            client.list_children(&path).await,
            client.get_acl(&path).await,
        ) {
            (Err(api::Error::NoAuth), _) => private.push(path),
            (Err(api::Error::NoNode), _) | (_, Err(api::Error::NoNode)) => {}
            (children, acls) => {
                pending.extend(
                    children
                        .unwrap()
                        .iter()
                        .map(|child| format!("{path}/{child}")),
                );
                if acls
                    .unwrap()
                    .0
                    .iter()
                    .any(|acl| acl.scheme() == "world" && acl.permission() != Permission::READ)
                {
                    open.push(path);
                }
            }
        }
    }
    [open, private]
}

#[test]
fn a_rolling_restart_with_a_login_closes_the_nodes() {
    let zookeeper = ZooKeeper::start(&ZooKeeperOptions {
        digest_users: vec![("brokers".to_owned(), "secret".to_owned())],
        properties: vec![(
            "sessionRequireClientSASLAuth".to_owned(),
            "false".to_owned(),
        )],
        ..ZooKeeperOptions::default()
    })
    .unwrap();
    let address = zookeeper.address();
    let settings = |id: i32, login: &str| {
        format!(
            "node_id = {id}\n[broker.acls]\nenabled = true\nsuper_users = ['User:ANONYMOUS']\n\
             [broker.cluster]\nzookeeper = '{address}/c'\n{login}"
        )
    };
    let [mut first, mut second] = [1, 2].map(|id| Node::start(&settings(id, "")));
    // The change goes to the controller, which is the second broker once the first has restarted.
    let add_acl = |node: &Node, topic: &str| {
        use broker_client::manage::{Acl, Operation, ResourceType};
        let acl = Acl::allowing("User:a", Operation::Read, ResourceType::Topic, topic);
        node.with_client(async |client| client.create_acls(&[acl]).await.unwrap());
    };
    add_acl(&first, "before");
    first.ok("topics create t --replication-factor 1");
    block_on(async {
        let (client, options) = (
            api::Client::connect(&address).await.unwrap(),
            CreateMode::Persistent.with_acls(Acls::anyone_all()),
        );
        client.create("/c/consumers", b"", &options).await.unwrap();
    });
    let without_login = first.log();

    let password = write(first.dir.path(), "password", "secret");
    let login = format!("zookeeper_user = 'brokers'\nzookeeper_password_file = '{password}'\n");
    first.restart(&settings(1, &login));
    add_acl(&second, "between");
    second.restart(&settings(2, &login));
    assert_eq!(
        block_on(open_and_private(&address)),
        [["/c/consumers"], ["/c/logferry/access"]]
    );
    add_acl(&second, "after");
    wait_until(PATIENCE, || second.run("cluster status").status.success()).unwrap();

    has(&without_login, "whoever reaches ZooKeeper");
    has(&first.log(), "another broker runs without a login");
    assert!(!second.log().contains("whoever reaches ZooKeeper"));
}
