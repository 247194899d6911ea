//! The standalone program `mqcontroller`.

fn main() -> std::process::ExitCode {
    controller::cli::main(std::env::args_os().collect())
}
