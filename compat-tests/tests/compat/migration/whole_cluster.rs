//! Tries two masters of RocketMQ 4.9.7 with the commands of `docs/shadow.md`, switches both under load, and switches back.

use std::path::PathBuf;
use std::process::Command;

use compat_tests::harness::java_servers;
use compat_tests::harness::load::MigrationLoad;
use remoting::RequestCode;
use test_cluster::Implementation::Java;
use test_cluster::requests::{create_topic, request};
use test_cluster::responses::json;
use test_cluster::{ADMIN, Cluster, Program, Server, TestClient};
use test_support::{FreePort, LIMIT, LoggedProcess, binary, block_on, free_broker_port, free_port};

use super::{ACL_1_FLAGS, APP, MASTER, builder};

const GUIDE: &str = include_str!("../../../../docs/shadow.md");
const VERSION: &str = "4.9.7";

/// Returns the commands of the guide that run FerroMQ, each as one line.
fn guide_commands() -> [String; 5] {
    let blocks = GUIDE.split("```sh").skip(1).filter_map(|rest| rest.split("```").next());
    let lines =
        blocks.flat_map(|block| Vec::from_iter(block.replace("\\\n", "").lines().map(|it| it.trim().to_owned())));
    let lines = lines.map(|line| line.replace("runuser -u ferromq -- ", "").replace(" &&", ""));
    Vec::from_iter(lines.filter(|line| line.starts_with("ferromq ") || line.starts_with("mqadmin ")))
        .try_into()
        .unwrap()
}

struct Site {
    source: Cluster,
    second_name_server: Server,
}

/// The FerroMQ broker that replaces a master.
struct Service {
    port: FreePort,
    dir: PathBuf,
}

impl Site {
    fn start(&self, line: &str, log: &str) -> LoggedProcess {
        let line = line.replace("10.0.0.1:9876", &self.source.name_server_addr().to_string());
        let (mut words, home) = (line.split_whitespace(), self.source.store(MASTER).with_file_name(""));
        let mut command = Command::new(binary(words.next().unwrap()));
        command.args(words).current_dir(self.source.mqadmin().file("")).env("ROCKETMQ_HOME", home);
        command.env("ROCKETMQ_ACCESS_KEY", ADMIN.0).env("ROCKETMQ_SECRET_KEY", ADMIN.1);
        LoggedProcess::start(log, command, &self.source.mqadmin().file(log))
    }

    fn mqadmin_arguments(&self, line: &str) -> String {
        line.replace("mqadmin ", "").replace("10.0.0.1:9876", &self.source.name_server_addr().to_string())
    }

    async fn await_master(&self, name: &str, address: &str) {
        for name_server in [self.source.name_server_addr(), self.second_name_server.addr()] {
            let is_writable_master = async || {
                let route = TestClient::new(name_server).route("plain").await?;
                let group = route.broker_datas.iter().find(|group| group.broker_name.as_deref() == Some(name))?;
                let queues = route.queue_datas.iter().find(|queues| queues.broker_name == name)?;
                (group.broker_addrs.get(&0)? == address && queues.perm == 6).then_some(())
            };
            self.source.wait("the master in both routes", is_writable_master).await;
        }
    }

    async fn switch(&mut self, group: usize) -> (Service, LoggedProcess) {
        let ([.., save, dry_run, promote], name) = (guide_commands(), format!("bk{}", group + 1));
        let (old, mqadmin) = (self.source.members(group).start, self.source.mqadmin());
        let service = Service { port: free_broker_port(), dir: mqadmin.file(&format!("service-{name}")) };
        let (address, dir) = (format!("127.0.0.1:{}", service.port), service.dir.display());
        std::fs::create_dir(&service.dir).unwrap();
        std::fs::rename(mqadmin.file(&format!("shadows/shadow-{name}")), service.dir.join("store")).unwrap();
        let save = save.replace("broker-a", &name).replace("$IP", "127.0.0.1");
        let save = save.replace("/var/lib/ferromq", &dir.to_string()).replace("/etc/ferromq", &dir.to_string());
        let mut saving =
            self.start(&format!("{save} {ACL_1_FLAGS} --listen-port {}", service.port), &format!("save-{name}"));
        assert!(saving.wait(LIMIT).success());
        let process = self.start(&format!("mqbroker -c {dir}/broker.conf"), &format!("master-{name}"));

        let home = self.source.broker(old).home().display().to_string();
        let on_source = |line: String| {
            let line = line.replace("broker-a", &name).replace("10.0.0.2:10911", &address);
            line.replace("/var/lib/ferromq", &home).replace("/etc/ferromq", &home)
        };
        let dry_run = self.mqadmin_arguments(&on_source(dry_run));
        let plan =
            self.source.wait("the dry run", async || Some(mqadmin.run(&dry_run).await).filter(|it| it.code == 0)).await;
        println!("{}{}", plan.stderr, plan.stdout);
        let mut promotion =
            self.start(&format!("{} --request-timeout 30s", on_source(promote)), &format!("promote-{name}"));
        promotion.wait_for_output("Restart the master");
        self.source.broker(old).stop().await;
        self.source.broker(old).respawn();
        assert!(promotion.wait(2 * LIMIT).success());
        self.await_master(&name, &address).await;
        let client = TestClient::new(address.parse().unwrap()).signed(ADMIN);
        if client.in_sync_connections().await != Some(2) {
            self.source.broker(old + 1).restart().await;
        }
        self.source
            .wait("both slaves", async || client.in_sync_connections().await.filter(|slaves| *slaves == 2))
            .await;
        (service, process)
    }

    async fn switch_back(&mut self, group: usize, service: &Service, mut master: LoggedProcess) -> LoggedProcess {
        let (old, file) = (self.source.members(group).start, service.dir.join("broker.conf"));
        let client = TestClient::new(([127, 0, 0, 1], service.port.number()).into()).signed(ADMIN);
        std::fs::write(&file, std::fs::read_to_string(&file).unwrap() + "brokerRole=SLAVE\nbrokerId=3\n").unwrap();
        assert!(master.terminate(LIMIT).success());
        let mut slave = self.start(&format!("mqbroker -c {}", file.display()), &format!("slave-{group}"));
        slave.wait_for_output("boot success");
        let runtime = client.as_user(ADMIN.0, ADMIN.1).ok(request(RequestCode::GET_BROKER_RUNTIME_INFO, &[])).await;
        let end = json(&runtime)["table"]["commitLogMaxOffset"].clone();
        let has_end = async || self.source.runtime_entry(old, "commitLogMaxOffset").await.filter(|it| end == *it);
        self.source.wait("the whole log", has_end).await;
        self.source.broker(old).stop().await;
        for table in ["topics", "subscriptionGroup", "consumerOffset", "delayOffset"] {
            let file = format!("config/{table}.json");
            std::fs::copy(service.dir.join("store").join(&file), self.source.store(old).join(&file)).unwrap();
        }
        let old_file = self.source.broker(old).config_file();
        std::fs::copy(old_file.with_extension("conf.before-promotion"), old_file).unwrap();
        self.source.broker(old).respawn();
        self.await_master(&format!("bk{}", group + 1), &self.source.addr(old).to_string()).await;
        slave
    }
}

#[test]
#[ignore = "slow"]
fn two_masters_with_slaves_are_tried_switched_and_switched_back() {
    let _permits = java_servers(4);
    block_on(async {
        let mut source = builder(VERSION).masters(2).replicas(2).without_starting_brokers().await;
        let mut second_name_server = Server::on_loopback(Program::NameServer, source.mqadmin().file("second"));
        second_name_server.set_implementation(Java(VERSION));
        second_name_server.start().await;
        let name_servers = format!("{};{}", source.name_server_addr(), second_name_server.addr());
        source.all().for_each(|broker| source.broker(broker).set_key("namesrvAddr", &name_servers));
        source.start_brokers().await;
        for flow in MigrationLoad::flows(VERSION) {
            // The ordered producer chooses its queue by position, so its topic keeps the producers on the first master.
            source.create_topic(create_topic(flow, 2), 0..if flow == "ordered" { 1 } else { 2 }).await;
        }
        let load = MigrationLoad::start(VERSION, &name_servers, APP);
        let mut site = Site { source, second_name_server };

        let ([trial, compare, ..], namesrv_port) = (guide_commands(), free_port());
        let flags = format!("--namesrv-port {namesrv_port} --listen-port 0 --set cleanFileForciblyEnable=false");
        let mut shadows = site.start(&format!("{trial} {flags}"), "trial");
        shadows.wait_for_output("Ctrl-C");
        let compare = site.mqadmin_arguments(&compare.replace("29876", &namesrv_port.to_string()));
        assert!(site.source.mqadmin().ok(&compare).await.stdout.contains("No differences"));
        assert!(shadows.terminate(LIMIT).success());

        let mut services = Vec::new();
        for group in site.source.groups() {
            services.push(site.switch(group).await);
            load.await_progress();
        }
        let mut slaves = Vec::new();
        for (group, (service, master)) in services.into_iter().enumerate() {
            slaves.push((site.switch_back(group, &service, master).await, service));
            load.await_progress();
        }
        load.verify();
    });
}
