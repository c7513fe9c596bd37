//! The `spanlog` command-line tool.

fn main() -> std::process::ExitCode {
    spanlog_cli::main()
}
