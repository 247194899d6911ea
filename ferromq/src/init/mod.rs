//! `ferromq init`: writes the files of the recommended secure cluster, for the paths of the Debian package.

mod certificates;
mod node;
mod templates;

use std::collections::HashSet;
use std::error::Error;
use std::ffi::OsString;
use std::fs::{DirBuilder, File};
use std::io::{self, Write};
use std::ops::RangeInclusive;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use program::{Lines, Program};
use structopt::StructOpt;

use self::certificates::Certificates;
use self::node::Node;
use self::templates::ClusterFiles;

/// With fewer machines, the loss of one stops the cluster. Each send waits for all of them.
const NODE_COUNTS: RangeInclusive<usize> = 3..=5;
const PRIVATE_DIRECTORY_MODE: u32 = 0o700;
const PRIVATE_FILE_MODE: u32 = 0o600;

/// Writes the configuration, the certificates and the passwords of a secure cluster. It starts nothing.
#[derive(Debug, StructOpt)]
#[structopt(name = "ferromq init")]
struct Options {
    /// The IP addresses or host names of three to five machines, separated by commas
    #[structopt(long, value_name = "A,B,C", required = true, require_delimiter = true)]
    nodes: Vec<Node>,
    /// A new or empty directory, which gets one folder for each machine
    #[structopt(long, value_name = "DIR", parse(from_os_str))]
    dir: PathBuf,
}

/// Runs the subcommand. The first argument is its name.
pub(crate) fn main(arguments: Vec<OsString>) -> ExitCode {
    Program { log: "warn", wrong_flags: 2, failed: 1 }.run(arguments, run)
}

fn run(Options { nodes, dir }: Options, output: &Lines) -> Result<(), Box<dyn Error>> {
    if !NODE_COUNTS.contains(&nodes.len()) {
        return Err(format!("--nodes needs three to five machines, not {}", nodes.len()).into());
    }
    let mut seen = HashSet::new();
    if let Some(node) = nodes.iter().find(|node| !seen.insert(*node)) {
        return Err(format!("--nodes has {node} twice").into());
    }
    if let Some(node) = nodes.iter().find(|node| node.is_loopback()).filter(|_| !nodes.iter().all(Node::is_loopback)) {
        return Err(format!("--nodes has {node}, at which the other machines cannot reach that machine").into());
    }
    if dir.read_dir().is_ok_and(|mut entries| entries.next().is_some()) {
        return Err(format!("{} is not empty; nothing was written", dir.display()).into());
    }
    for (name, content) in ClusterFiles::new(&nodes, Certificates::issue(&nodes)?)?.all() {
        let path = dir.join(name);
        write_private(&path, &content).map_err(|error| format!("cannot write {}: {error}", path.display()))?;
    }
    let folders = (1..).zip(&nodes).map(|(number, node)| format!("{}/node{number} is for {node}\n", dir.display()));
    output.print(folders.collect::<String>());
    output.print(format!(
        "On each machine, copy conf/* to /etc/ferromq, give the files to the user ferromq, and start the services.\n\
         ferromq.env has the variables of mqadmin, with the password of admin. Keep {}/ca/ca.key off the servers.\n",
        dir.display()
    ));
    Ok(())
}

fn write_private(path: &Path, content: &str) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(PRIVATE_DIRECTORY_MODE).create(path.parent().unwrap_or(path))?;
    let mut file = File::options().write(true).create_new(true).mode(PRIVATE_FILE_MODE).open(path)?;
    file.write_all(content.as_bytes())?;
    file.sync_all()
}
