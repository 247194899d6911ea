//! The project's tasks: `cargo xtask` lists them.

mod background;
mod bench;
mod browser;
mod cargo;
mod conda;
mod dist;
mod go;
mod java;
mod licences;
mod namespaces;
mod node;
mod packages;
mod platforms;
mod programs;
mod prometheus;
mod python;
mod shell;
mod steps;
mod task;
mod times;

use std::process::ExitCode;

const USAGE: &str = "\
cargo xtask TASK

  test [STEP...]   everything that must pass, or only these steps and what they need; writes nothing but build output
  fix              formats the code and applies clippy's suggestions
  protos           generates grpc/src/proto/ from grpc/proto/messaging.proto
  compat [ARG...]  builds the binaries and the clients' programs and runs the compatibility tests; ARG goes to cargo test
  bench [ARG...]   measures FerroMQ beside the Java broker, Kafka or a git revision; --help shows its arguments
  fuzz [TARGET...] [--minutes N]
                   feeds damaged inputs to what reads bytes from outside; fuzz TARGET FILE repeats one input
  simulate [ARG...]
                   runs brokers and controller over a bad network; --help shows its arguments
  crash [ARG...]   kills a broker under load many times and checks what it kept; --rounds 300 for the long run
  soak [ARG...]    runs clients of every kind against restarts and faults for --minutes N; --help shows its arguments
  dist [--pgo | --binary PATH] [--only ARTIFACT,...]
                   builds tarball, deb, image and chart into target/artifacts/; --pgo adds profile-guided
                   optimization, --binary packs this ferromq
  packages [--binary PATH] [--only ARTIFACT,...] [FILTER]
                   runs dist, then installs and tests the artifacts; needs root, and installs its tools
  platforms [CHECK...]
                   checks the code for macOS, and runs aarch64 Linux under QEMU; CHECK is macos, aarch64 or fallbacks

Steps of test, in their order:
";

fn main() -> ExitCode {
    let mut arguments = std::env::args().skip(1);
    let task = arguments.next();
    let rest: Vec<String> = arguments.collect();
    let done = match task.as_deref() {
        Some("test") => steps::choose(&rest).map(|steps| task::run_all(&steps, &[])),
        Some("compat") => compat(&rest),
        Some("crash") => Ok(task::program("rmq-crash", &rest)),
        Some("soak") => Ok(task::program("rmq-soak", &rest)),
        Some("dist") => dist::build(&rest),
        Some("packages") => dist::check(&rest),
        Some("platforms") => platforms::check(&rest),
        Some("fuzz") => Ok(task::fuzz(&rest)),
        Some("simulate") => Ok(task::simulate(&rest)),
        Some("fix") => Ok(task::fix()),
        Some("bench") => bench::run(&rest),
        Some("protos") => Ok(task::protos()),
        Some(background::TASK) => background::run_here(&rest),
        Some(programs::TASK) => programs::run_one(&rest),
        Some("help" | "-h" | "--help") | None => {
            print!("{USAGE}{}", steps::list());
            Ok(true)
        }
        Some(other) => Err(format!("no task is called {other}\n\n{USAGE}{}", steps::list())),
    };
    match done {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(message) => {
            eprintln!("{message}");
            ExitCode::from(2)
        }
    }
}

/// Builds the programs under test and runs the compatibility tests with arguments for cargo test.
fn compat(arguments: &[String]) -> Result<bool, String> {
    steps::choose(&["compat".to_owned()]).map(|steps| task::run_all(&steps, arguments))
}
