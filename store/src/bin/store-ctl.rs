//! The standalone program `store-ctl`.

fn main() -> std::process::ExitCode {
    store::ctl::cli::main(std::env::args_os().collect())
}
