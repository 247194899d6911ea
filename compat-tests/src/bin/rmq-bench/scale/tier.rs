//! Tiered storage in SeaweedFS on the same machine: the cost of uploads, and the speed of remote reads.

mod clients;

use std::time::Duration;

use compat_tests::harness::{BrokerOptions, Frame};
use remoting::RequestCode;
use test_support::{S3Server, block_on, free_port, http_get};

use self::clients::{Object, QUEUES};
use super::rig::{Rig, Rows, request};
use super::{Error, Shape, topics_json};
use crate::summary::{Figure, rounded};

const GIB: f64 = (1 << 30) as f64;
const LOG_BYTES: u64 = 1 << 30;
const LOG_FILE_MIB: u64 = 64;
/// What a record has beside its body, about.
const HEADER_BYTES: u64 = 200;
const POLL_INTERVAL: Duration = Duration::from_millis(100);

pub(super) fn run(rounds: usize) -> Result<(), Error> {
    println!("\n| figure | 128 bytes | 1 KiB |\n| --- | ---: | ---: |");
    for ((name, small), (_, large)) in column(128, rounds)?.into_iter().zip(column(1024, rounds)?) {
        println!("| {name} | {small} | {large} |");
    }
    Ok(())
}

/// Returns the median and the range of each figure.
fn column(body_bytes: usize, rounds: usize) -> Result<Vec<(&'static str, String)>, Error> {
    let rounds = (0..rounds).map(|_| round(body_bytes)).collect::<Result<Vec<_>, _>>()?;
    let cells = rounds.first().into_iter().flatten().enumerate().filter_map(|(row, (name, _))| {
        let figure = Figure::of(&rounds.iter().map(|round| round[row].1).collect::<Vec<_>>())?;
        Some((*name, rounded(figure.median) + &figure.range_suffix()))
    });
    Ok(cells.collect())
}

fn round(body_bytes: usize) -> Result<Rows, Error> {
    let messages = LOG_BYTES / (body_bytes as u64 + HEADER_BYTES) / QUEUES * QUEUES;
    let metrics_port = free_port();
    let options = BrokerOptions::new("scale").lines(&format!(
        "mappedFileSizeCommitLog={}\ndeleteCommitLogFilesInterval=0\ndeleteFileBatchMax=100\n\
         metricsExporterType=PROM\nmetricsPromExporterHost=127.0.0.1\nmetricsPromExporterPort={}\n",
        LOG_FILE_MIB << 20,
        metrics_port.number()
    ));
    let start = |options| {
        Rig::start(options, &[("topics.json", topics_json(&[&Shape { name: "T", topics: 1, queues: QUEUES }]))])
    };
    let mut rig = start(options.clone())?;
    let local_cpu = send(&mut rig, messages, body_bytes)?;
    rig.end()?;

    let s3 = S3Server::start();
    let mut rig = start(options.lines(&s3.broker_keys()))?;
    let upload_cpu = send(&mut rig, messages, body_bytes)? - local_cpu;
    let log_bytes = entry(&mut rig, "commitLogMaxOffset")?;
    let objects = objects(&s3)?;
    let growth = objects.iter().map(|object| object.bytes).sum::<f64>() / log_bytes;
    evict(&mut rig, log_bytes)?;

    let (gets_before, cpu_before) = (gets(metrics_port.number())?, rig.usage().cpu);
    let remote = clients::read_topic(&rig.broker.address(), messages / QUEUES)?;
    let (usage, gets) = (rig.usage(), gets(metrics_port.number())? - gets_before);
    let (plain, relayed) = (clients::plain_gets(&s3, &objects)?, clients::relayed_gets(&s3, &objects)?);
    let per_gib = |amount: f64| amount / log_bytes * GIB;
    let rows = vec![
        ("CPU time of a send without a tier, µs", local_cpu * 1e6 / messages as f64),
        ("CPU time that the upload adds, %", upload_cpu / local_cpu * 100.0),
        ("CPU time of the upload, s per GiB", per_gib(upload_cpu)),
        ("PUTs per GiB", per_gib(objects.len() as f64)),
        ("size of the bucket, % of the commit log", growth * 100.0),
        ("reading the topic through the broker, MB/s", remote.bytes_per_second / 1e6),
        ("pulls that were rejected as busy and retried", remote.retried_pulls as f64),
        ("plain GETs of its objects, MB/s", plain / 1e6),
        ("reading over plain GETs", remote.bytes_per_second / plain),
        ("floor: GETs through a TCP relay over plain GETs", relayed / plain),
        ("the broker's CPU time for the read, s per GiB", per_gib(usage.cpu - cpu_before)),
        ("GETs per GiB", per_gib(gets)),
        ("the broker's memory after the read, MiB", usage.anonymous / 1024.0),
    ];
    rig.end().map(|()| rows)
}

/// Returns the broker's CPU seconds for the messages, until their upload is committed.
fn send(rig: &mut Rig, messages: u64, body_bytes: usize) -> Result<f64, Error> {
    let before = rig.usage().cpu;
    block_on(clients::send(&rig.broker.address(), messages, body_bytes))?;
    rig.call(&request(RequestCode::UPDATE_BROKER_CONFIG).body("tieredStoreGroupCommitTimeout=1000"))?;
    await_upload(rig)?;
    Ok(rig.usage().cpu - before)
}

fn await_upload(rig: &mut Rig) -> Result<(), Error> {
    while entry(rig, "tierUploadLagBytes")? > 0.0 {
        std::thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}

/// Deletes the local log up to an offset. Another topic fills the last file, because the newest file always stays.
fn evict(rig: &mut Rig, end: f64) -> Result<(), Error> {
    rig.pipeline((0..LOG_FILE_MIB).map(|_| Frame::message("Filler", 0, vec![b'x'; 1 << 20])))?;
    await_upload(rig)?;
    rig.call(&request(RequestCode::UPDATE_BROKER_CONFIG).body("fileReservedTime=0"))?;
    while entry(rig, "commitLogMinOffset")? < end {
        rig.call(&request(RequestCode::DELETE_EXPIRED_COMMITLOG))?;
        std::thread::sleep(POLL_INTERVAL);
    }
    // The kernel would otherwise write the objects to the disk during the first of the compared reads.
    rustix::fs::sync();
    Ok(())
}

/// A number of the runtime information; 0 if it is missing.
fn entry(rig: &mut Rig, name: &str) -> Result<f64, Error> {
    let info: serde_json::Value =
        serde_json::from_slice(&rig.call(&request(RequestCode::GET_BROKER_RUNTIME_INFO))?.body)?;
    Ok(info["table"][name].as_str().map_or(Ok(0.0), str::parse)?)
}

/// Returns the number of GETs that the broker has sent.
fn gets(metrics_port: u16) -> Result<f64, Error> {
    let (_, metrics) = block_on(http_get(metrics_port, "/metrics"));
    let line = metrics.lines().find(|it| it.starts_with("rocketmq_tier_requests_total") && it.contains("\"get\""));
    let value = line.and_then(|line| line.rsplit_once('}')?.1.split_whitespace().next());
    Ok(value.ok_or("the broker counts no GETs")?.parse()?)
}

/// Lists the bucket. Too few commits were written for an object to be deleted.
fn objects(s3: &S3Server) -> Result<Vec<Object>, Error> {
    let listing = String::from_utf8(s3.curl("").output()?.stdout)?;
    let element = |text: &str, name: &str| Some(text.split_once(&format!("<{name}>"))?.1.split('<').next()?.to_owned());
    let object = |text| Some(Object { name: element(text, "Key")?, bytes: element(text, "Size")?.parse().ok()? });
    Ok(listing.split("<Contents>").skip(1).filter_map(object).collect())
}
