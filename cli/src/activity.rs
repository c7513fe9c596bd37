//! The errors and flush times of the disks, as `spanlog disks` and the page list them.

use spanlog::report::DirectoryReport;

use crate::status::Reports;

/// The heads of the columns.
pub const HEADS: [&str; 6] =
    ["disk of", ">read errors", ">write errors", ">flushes", ">mean flush", ">recent flush"];

/// Returns a row for each directory and for the root, or none unless the owner has answered.
pub fn rows(reports: &Reports) -> Vec<[String; 6]> {
    let mut rows = Vec::new();
    if !reports.is_from_owner {
        return rows;
    }
    for directory in &reports.inspection.directories {
        rows.push(row(directory.path.display().to_string(), directory));
    }
    rows.push(row("the root".to_owned(), &reports.inspection.root_disk));
    rows
}

fn row(name: String, disk: &DirectoryReport) -> [String; 6] {
    [
        name,
        disk.read_errors.to_string(),
        disk.write_errors.to_string(),
        disk.flushes.to_string(),
        time_text(disk.flush_time_us.checked_div(disk.flushes)),
        time_text(disk.recent_flush_us),
    ]
}

fn time_text(time_us: Option<u64>) -> String {
    match time_us {
        Some(time_us) => format!("{:.1} ms", time_us as f64 / 1000.0),
        None => "-".to_owned(),
    }
}
