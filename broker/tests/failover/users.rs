//! Users and policies in a replica group.

use std::path::Path;

use remoting::{Command, RequestCode};
use test_cluster::{CLUSTER_NAME, Cluster, Fault, TestClient};

use crate::common::message;

const DENIED: i32 = 16;
/// A part of every password that these tests set.
const SECRET: &str = "Pa55word";

fn password(user: &str) -> String {
    format!("{SECRET}-{user}")
}

fn as_user(cluster: &Cluster, broker: usize, user: &str) -> TestClient {
    cluster.client(broker).as_user(user, &password(user))
}

fn create_user(user: &str, user_type: &str) -> Command {
    let body = format!(r#"{{"password":"{}","userType":"{user_type}"}}"#, password(user));
    Command::request(RequestCode::AUTH_CREATE_USER).field("username", user).body(body.into_bytes())
}

fn set_password(user: &str, password: &str) -> Command {
    let body = format!(r#"{{"password":"{password}"}}"#);
    Command::request(RequestCode::AUTH_UPDATE_USER).field("username", user).body(body.into_bytes())
}

fn delete_user(user: &str) -> Command {
    Command::request(RequestCode::AUTH_DELETE_USER).field("username", user)
}

fn set_acl(user: &str, resource: &str, action: &str, decision: &str) -> Command {
    let entry = format!(r#"{{"resource":"{resource}","actions":["{action}"],"decision":"{decision}"}}"#);
    let body = format!(r#"{{"policies":[{{"entries":[{entry}]}}]}}"#);
    Command::request(RequestCode::AUTH_UPDATE_ACL).field("subject", format!("User:{user}")).body(body.into_bytes())
}

/// Creates a user who may only send to the topic `T`.
async fn create_producer(admin: &TestClient, user: &str) {
    admin.ok(create_user(user, "Normal")).await;
    admin.ok(set_acl(user, "Topic:T", "Pub", "Allow")).await;
}

/// Creates the user `operator`, who may only change the cluster.
async fn create_operator(admin: &TestClient) {
    admin.ok(create_user("operator", "Normal")).await;
    admin.ok(set_acl("operator", &format!("Cluster:{CLUSTER_NAME}"), "Update", "Allow")).await;
}

/// A user, a password, and the response code of its sends.
type Login = (String, String, i32);

async fn assert_logins(cluster: &Cluster, broker: usize, logins: &[Login], when: &str) {
    for (user, password, code) in logins {
        let response = cluster.client(broker).as_user(user, password).call(message("T", 0, "", "x")).await;
        assert_eq!(response.code, *code, "{user} with {password} {when}: {:?}", response.remark);
    }
}

/// Whether a file below `dir` contains a text.
fn contains(dir: &Path, text: &str) -> bool {
    std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()).any(|path| match path.is_dir() {
        true => contains(&path, text),
        false => memchr::memmem::find(&std::fs::read(path).unwrap_or_default(), text.as_bytes()).is_some(),
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn acknowledged_changes_of_users_survive_elections_restarts_and_an_empty_store() {
    let home = tempfile::tempdir().unwrap();
    std::fs::create_dir(home.path().join("conf")).unwrap();
    let account = format!("accounts:\n- accessKey: imported\n  secretKey: {SECRET}\n  topicPerms: [T=PUB]\n");
    std::fs::write(home.path().join("conf/plain_acl.yml"), account).unwrap();
    let builder = Cluster::replica_group().authentication().key("migrateAuthFromV1Enabled", true);
    let mut cluster = builder.key("rocketmqHome", home.path().display()).start().await;
    let admin = cluster.master_client().await;
    admin.create_topic("T", 1).await;
    create_operator(&admin).await;
    admin.as_user("imported", SECRET).send("T", 0, "", "x").await;
    admin.ok(delete_user("imported")).await;
    let mut logins = vec![("imported".to_owned(), SECRET.to_owned(), DENIED)];

    for fault in [Fault::Kill, Fault::Stop, Fault::Elect] {
        let operator = as_user(&cluster, cluster.master().await, "operator");
        let [deleted, changed, denied, new] =
            ["deleted", "changed", "denied", "new"].map(|it| format!("{it}{fault:?}"));
        for user in [&deleted, &changed, &denied] {
            create_producer(&operator, user).await;
        }
        create_producer(&operator, &new).await;
        operator.ok(set_password(&changed, SECRET)).await;
        operator.ok(set_acl(&denied, "Topic:T", "Pub", "Deny")).await;
        operator.ok(delete_user(&deleted)).await;
        let failover = cluster.fail_over(fault).await;

        logins.extend([&deleted, &changed, &denied].map(|user| (user.clone(), password(user), DENIED)));
        logins.extend([(changed, SECRET.to_owned(), 0), (new.clone(), password(&new), 0)]);
        assert_logins(&cluster, failover.new, &logins, &format!("after {fault:?}")).await;
        cluster.recover(failover.old).await;
    }

    let empty = cluster.others(cluster.master().await)[0];
    cluster.broker(empty).kill();
    cluster.broker(empty).wipe();
    cluster.wait_until_all_in_sync().await;
    cluster.recover(empty).await;
    cluster.elect(empty).await;
    assert_logins(&cluster, empty, &logins, "at a replica that was empty").await;

    cluster.all().for_each(|broker| cluster.broker(broker).kill());
    cluster.all().for_each(|broker| cluster.broker(broker).spawn());
    assert_logins(&cluster, cluster.wait_until_all_in_sync().await, &logins, "after a restart").await;

    for store in cluster.all().map(|broker| cluster.store(broker)) {
        assert!(contains(&store.join("config/users"), SECRET));
        assert!(contains(&store.join("commitlog"), r#""section":"users""#));
        assert!(!contains(&store.join("commitlog"), SECRET));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn replicas_enforce_a_change_at_once_or_leave_the_in_sync_set() {
    let mut cluster = Cluster::replica_group().authentication().start().await;
    let master = cluster.master().await;
    let [first, second] = cluster.others(master)[..] else { unreachable!() };
    let admin = cluster.client(master);
    admin.create_topic("T", 1).await;
    admin.create_group("G").await;
    create_operator(&admin).await;

    // `mqadmin -c` sends each command to all brokers, in any order.
    let mut operator_password = password("operator");
    for (user, order) in [("a", [master, first, second]), ("b", [first, master, second])] {
        let delete_acl = Command::request(RequestCode::AUTH_DELETE_ACL).field("subject", format!("User:{user}"));
        let commands = [
            create_user(user, "Normal"),
            set_acl(user, "Topic:T", "Pub", "Allow"),
            delete_acl.field("resource", "Topic:T"),
            delete_user(user),
            set_password("operator", user),
        ];
        for command in commands {
            for broker in order {
                cluster.client(broker).as_user("operator", &operator_password).ok(command.clone()).await;
            }
        }
        for broker in order {
            let with_old_password = cluster.client(broker).as_user("operator", &operator_password);
            assert_eq!(with_old_password.call(set_password("operator", "other")).await.code, DENIED);
        }
        operator_password = user.to_owned();
    }

    // A consumer of a replica is removed from its group before the response.
    admin.ok(create_user("reader", "Normal")).await;
    admin.ok(set_acl("reader", "Group:G", "Sub", "Allow")).await;
    let heartbeat = br#"{"clientID":"c1","consumerDataSet":[{"groupName":"G","subscriptionDataSet":[]}]}"#;
    let reader = as_user(&cluster, first, "reader");
    reader.ok(Command::request(RequestCode::HEART_BEAT).body(heartbeat.to_vec())).await;
    let pull = test_cluster::requests::set(test_cluster::requests::pull("G", "T", 0, 0, "*"), "sysFlag", 0);
    let has_group =
        async || !cluster.client(first).call(pull.clone()).await.remark.unwrap().contains("group info not exist");
    assert!(has_group().await);
    admin.ok(delete_user("reader")).await;
    assert!(!has_group().await);

    // The user of the replicas is replaced, not changed.
    let response = admin.call(set_password("inner", "other")).await;
    assert!(response.code == DENIED && response.remark.unwrap().contains("create another super user"));
    admin.ok(create_user("inner2", "Super")).await;
    let credentials = format!(r#"{{"accessKey":"inner2","secretKey":"{}"}}"#, password("inner2"));
    cluster.broker(second).set_key("innerClientAuthenticationCredentials", credentials);
    cluster.broker(second).kill();
    cluster.wait_until_all_in_sync().await;
    cluster.recover(second).await;

    // A replica that is locked out confirms nothing, and the others go on.
    admin.ok(delete_user("inner2")).await;
    assert_eq!(cluster.in_sync().await, [master, first].into());
    admin.send("T", 0, "", "x").await;
    assert_ne!(cluster.request_election(second).await.code, 0);
    let has_explained = async || cluster.log(second).contains("must be those of a super user").then_some(());
    cluster.wait("the replica's error message", has_explained).await;

    // It says so after a restart, too, and joins once it can log in.
    cluster.broker(second).kill();
    let before = cluster.log(second).len();
    cluster.broker(second).spawn();
    let has_explained = async || cluster.log(second)[before..].contains("must be those of a super user").then_some(());
    cluster.wait("the restarted replica's error message", has_explained).await;
    admin.ok(create_user("inner2", "Super")).await;
    cluster.wait_until_all_in_sync().await;
}
