use std::fs;
use std::os::unix::fs::symlink;
use std::sync::Arc;

use arrow::array::{ArrayRef, Int64Array, RecordBatch};
use parquet::arrow::ArrowWriter;

use super::{Local, Ran};

/// Small files of other writers. Their README says what each has.
const FILES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/conformance/commands/parquet");

impl Local {
    /// Writes a Parquet file whose column `n` has the numbers from 1 to `last`.
    fn numbers(&self, name: &str, last: i64) {
        let numbers: ArrayRef = Arc::new(Int64Array::from_iter_values(1..=last));
        let rows = RecordBatch::try_from_iter([("n", numbers)]).unwrap();
        let mut writer = ArrowWriter::try_new(Vec::new(), rows.schema(), None).unwrap();
        writer.write(&rows).unwrap();
        fs::create_dir_all(self.path(name).parent().unwrap()).unwrap();
        fs::write(self.path(name), writer.into_inner().unwrap()).unwrap();
    }

    fn ingest(&self, arguments: &[&str]) -> Ran {
        self.run(&[&["ingest", "--table", "t"], arguments].concat())
    }

    #[track_caller]
    fn assert_count(&self, rows: u64) {
        assert_eq!(self.csv("SELECT count(*) AS n FROM t"), format!("n\n{rows}\n"));
    }
}

#[test]
fn one_file_is_written_once_under_any_path_and_after_a_restore() {
    let local = Local::started(1);
    local.csv("CREATE TABLE t (n BIGINT) WITH (regions = 2)");
    local.numbers("in/a.parquet", 9);
    symlink("in", local.path("link")).unwrap();
    fs::hard_link(local.path("in/a.parquet"), local.path("hard.parquet")).unwrap();
    for path in ["in/a.parquet", local.path("in").to_str().unwrap(), "in/../link", "hard.parquet"] {
        local.ingest(&[path]).ok();
    }
    local.assert_count(9);

    local.run(&["backup", "copy"]).ok();
    local.csv("DROP TABLE t");
    local.run(&["restore", "copy"]).ok();
    local.ingest(&["link"]).ok();
    local.assert_count(9);

    fs::rename(local.path("in"), local.path("moved")).unwrap();
    local.ingest(&["moved"]).fails(&["[duplicate_file]", "--same-rows skip"]);
    local.ingest(&["--same-rows", "skip", "moved"]).ok();
    local.assert_count(9);
    local.ingest(&["--same-rows", "write", "moved"]).ok();
    local.assert_count(18);

    local.numbers("twins/a.parquet", 1);
    local.numbers("twins/b.parquet", 1);
    for _ in 0..2 {
        local.ingest(&["twins"]).ok();
    }
    local.assert_count(20);
}

#[test]
fn the_files_of_a_lake_and_of_another_format_are_refused() {
    let local = Local::started(1);
    local.csv("CREATE TABLE t (n BIGINT)");
    for (lake, marker) in
        [("Iceberg", "metadata/v1.metadata.json"), ("Delta", "_delta_log/0.json"), ("Hudi", ".hoodie/x")]
    {
        local.numbers(&format!("{lake}/data/a.parquet"), 1);
        local.numbers(&format!("{lake}/{marker}"), 1);
        for path in ["", "/data", "/data/a.parquet"] {
            local.ingest(&[&format!("{lake}{path}")]).fails(&[lake, "may hold deleted rows"]);
        }
    }
    local.write("rows.csv", "n\n1\n");
    local.ingest(&["rows.csv"]).fails(&["is not a Parquet file", "COPY"]);
    local.assert_count(0);
}

#[test]
fn each_type_of_parquet_gives_its_value_or_a_refusal() {
    let local = Local::started(1);
    for (file, column, expected) in [
        ("duckdb", "id STRING", Ok("0a1b2c3d-0000-4000-8000-00000000ffff")),
        ("duckdb", "id BINARY", Ok(r"\x0a1b2c3d00004000800000000000ffff")),
        ("duckdb", "span STRING", Err("INTERVAL")),
        ("duckdb", "end_day DATE", Err("infinite")),
        ("duckdb", "end_us TIMESTAMP(6)", Err("infinite")),
        ("duckdb", "end_ns TIMESTAMP(9)", Err("infinite")),
        ("duckdb", "tags STRING", Err("JSON text")),
        ("pyarrow", "d32 INT", Ok("3")),
        ("pyarrow", "d64 INT", Ok("3")),
        ("pyarrow", "d256 INT", Ok("3")),
        ("pyarrow", "d256 DECIMAL(3, 2)", Ok("2.50")),
        ("pyarrow", "huge DECIMAL(38, 0)", Err("[out_of_range]")),
        ("pyarrow", "huge REAL", Err("[out_of_range]")),
        ("pyarrow", "f16 INT", Ok("2")),
        ("julian", "first DATE", Err("Julian")),
        ("julian", "gregorian DATE", Ok("1582-10-15")),
        ("flipped_bit", "v BIGINT", Err("checksum")),
    ] {
        local.csv(&format!("DROP TABLE IF EXISTS t; CREATE TABLE t ({column})"));
        let ran = local.ingest(&["--skip-unknown-columns", &format!("{FILES}/{file}.parquet")]);
        match expected {
            Ok(_) => drop(ran.ok()),
            Err(cause) => drop(ran.fails(&[cause])),
        }
        assert_eq!(local.csv("SELECT * FROM t").lines().nth(1), expected.ok(), "{column}");
    }
}
