//! The standalone program `mqnamesrv`.

fn main() -> std::process::ExitCode {
    namesrv::cli::main(std::env::args_os().collect())
}
