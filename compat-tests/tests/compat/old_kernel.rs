//! The programs work with the system calls of Linux 3.10, the kernel of CentOS 7. A seccomp filter rejects all newer ones.

use std::collections::BTreeMap;
use std::process::Command;

use nix::libc;
use seccompiler::SeccompCmpOp::{Eq, Gt, MaskedEq};
use seccompiler::{BpfProgram, SeccompAction, SeccompCmpArgLen, SeccompCondition, SeccompFilter, SeccompRule};
use test_cluster::requests::{create_topic, pop};
use test_cluster::{Cluster, Fault};
use test_support::{binary, block_on};

/// Applies to this thread, and to the threads and processes that it starts.
fn reject_newer_calls() {
    const MADV_FREE: u64 = 8;
    const LAST_MADVISE_FLAG: u64 = 17;
    const LAST_PRCTL_OPTION: u64 = 40;
    let rule = |argument, operator, value| {
        SeccompRule::new(vec![SeccompCondition::new(argument, SeccompCmpArgLen::Dword, operator, value).unwrap()])
            .unwrap()
    };
    let has_flag = |argument, flag: i32| vec![rule(argument, MaskedEq(flag as u64), flag as u64)];
    let mut unnamed_files = BTreeMap::from([(libc::SYS_openat, has_flag(2, libc::O_TMPFILE))]);
    #[cfg(target_arch = "x86_64")]
    unnamed_files.insert(libc::SYS_open, has_flag(1, libc::O_TMPFILE));
    let invalid = [
        (libc::SYS_madvise, vec![rule(2, Eq, MADV_FREE), rule(2, Gt, LAST_MADVISE_FLAG)]),
        (libc::SYS_prctl, vec![rule(0, Gt, LAST_PRCTL_OPTION)]),
    ];
    for (error, rules) in [
        (libc::EISDIR, unnamed_files),
        (libc::EINVAL, invalid.into()),
        (libc::EOPNOTSUPP, [(libc::SYS_fallocate, has_flag(1, libc::FALLOC_FL_ZERO_RANGE))].into()),
        // `finit_module` is the newest call of 3.10. This filter comes last, because it also rejects `seccomp`.
        (libc::ENOSYS, (libc::SYS_finit_module + 1..512).map(|call| (call, Vec::new())).collect()),
    ] {
        let (reject, architecture) =
            (SeccompAction::Errno(error.unsigned_abs()), std::env::consts::ARCH.try_into().unwrap());
        let filter = SeccompFilter::new(rules, SeccompAction::Allow, reject, architecture).unwrap();
        seccompiler::apply_filter(&BpfProgram::try_from(filter).unwrap()).unwrap();
    }
}

#[test]
fn a_replica_group_fails_over_and_recovers() {
    const IS_FILTERED: &str = "FERROMQ_TEST_OLD_KERNEL";
    if std::env::var_os(IS_FILTERED).is_some() {
        assert!(std::fs::read_to_string("/proc/self/status").unwrap().contains("Seccomp:\t2"));
        return block_on(fail_over_and_recover());
    }
    // Libraries remember which calls exist, so the test runs again in a process that has the filter from its start.
    let mut test = Command::new(std::env::current_exe().unwrap());
    test.args(["--exact", "old_kernel::a_replica_group_fails_over_and_recovers"]).env(IS_FILTERED, "1");
    test.env("FERROMQ_BIN_DIR", binary("mqbroker").parent().unwrap());
    let run = move || {
        reject_newer_calls();
        test.output().unwrap()
    };
    let output = String::from_utf8(std::thread::spawn(run).join().unwrap().stdout).unwrap();
    assert!(output.contains("ok. 1 passed"), "{output}");
}

async fn fail_over_and_recover() {
    let builder = Cluster::replica_group().proxies(1).authentication().keys("flushDiskType=SYNC_FLUSH\nuseTLS=true");
    let mut cluster = builder.proxy_key("enableTopicMessageTypeCheck", false).start().await;
    cluster.create_topic(create_topic("T", 1), [0]).await;
    // These messages fill more than one commit log file.
    let (proxy, body) = (cluster.proxy(0).client(), "x".repeat(300_000));
    for properties in ["KEYS=k", "", "DELAY=1", "TIMER_DELAY_MS=200"] {
        proxy.send("T", 0, properties, &body).await;
    }
    cluster.master_client().await.wait_for_offset("T", 0, 4).await;
    let failover = cluster.fail_over(Fault::Kill).await;
    cluster.recover(failover.old).await;
    assert_eq!(cluster.client(failover.new).pop(pop("G", "T", 0)).await[0].0.body, body);
    cluster.client(failover.old).wait_for_own_offset("T", 0, 4).await;
    cluster.mqadmin().with_tls().ok("queryMsgByKey -t T -k k").await;
    cluster.broker(failover.old).stop().await;
    let store = cluster.store(failover.old);
    for arguments in ["check store", "backup store backup", "verify-backup backup --trial-restore trial"] {
        let output = Command::new(binary("store-ctl"))
            .args(arguments.split(' '))
            .current_dir(store.join(".."))
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");
    }
}
