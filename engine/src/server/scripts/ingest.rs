//! A [`Loader`] against a whole node.

use arrow::array::{ArrayRef, DictionaryArray, Int64Array, RecordBatch, StringArray};
use arrow::datatypes::Int32Type;
use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;

use super::*;
use crate::error::Error;
use crate::frontend::ingest::{Destination, Loader, ParquetFile};
use crate::protocol::load::{LoadAnswer, LoadRequest};
use crate::protocol::{Request, Response};

const WITHIN: Duration = Duration::from_secs(30);

/// Notes the first row and the bytes of each piece. It loses the answer to the piece that starts at `loses`.
struct Client {
    node: Node,
    pieces: Mutex<Vec<(u64, usize)>>,
    loses: Option<u64>,
}

// Without `#[async_trait]`, which makes the proof that this future is `Send` slow to compile.
impl Destination for Client {
    fn send<'s: 'f, 'f>(&'s self, request: LoadRequest) -> BoxFuture<'f, Result<LoadAnswer>> {
        self.forward(request)
    }
}

impl Client {
    fn forward(&self, request: LoadRequest) -> BoxFuture<'_, Result<LoadAnswer>> {
        Box::pin(async move {
            let piece = if let LoadRequest::Write { piece, rows, .. } = &request {
                Some((piece.rows.start, rows.len()))
            } else {
                None
            };
            self.pieces.lock().extend(piece);
            match self.node.handle(NodeId(0), Request::Load(request), WITHIN).await? {
                _ if piece.is_some_and(|(start, _)| Some(start) == self.loses) => Err(Error::Stopped),
                Response::Load(answer) => Ok(answer),
                other => panic!("{other:?}"),
            }
        })
    }
}

impl World {
    /// The outcome of ingesting `file` into `t`, and the pieces that were sent.
    async fn ingest(
        &self,
        file: &ParquetFile<Bytes>,
        piece_rows: u64,
        loses: Option<u64>,
    ) -> (Result<u64>, Vec<(u64, usize)>) {
        let client = Client { node: self.node.clone(), pieces: Mutex::default(), loses };
        let loader = Loader::new(&client, "t", false).await.unwrap().with_piece_rows(piece_rows);
        let rows = loader.load(file, &mut |_| {}).await;
        (rows, client.pieces.into_inner())
    }

    async fn count(&self) -> String {
        self.lines("SELECT count(*), sum(k) FROM t").await.pop().unwrap()
    }
}

async fn with_table(columns: &str) -> World {
    let world = World::new().await;
    world.execute(&format!("CREATE TABLE t {columns}")).await.unwrap();
    world
}

/// A file with row groups of 7 rows.
fn file(columns: Vec<(&str, ArrayRef)>) -> ParquetFile<Bytes> {
    ParquetFile::of_rows("a.parquet", &RecordBatch::try_from_iter(columns).unwrap(), 7)
}

fn numbers(values: impl IntoIterator<Item = i64>) -> ArrayRef {
    Arc::new(Int64Array::from_iter_values(values))
}

fn starts(pieces: &[(u64, usize)]) -> Vec<u64> {
    pieces.iter().map(|(start, _)| *start).collect()
}

#[tokio::test]
async fn an_interrupted_ingest_resumes_after_a_restart_and_applies_once() {
    for columns in ["(k INT PRIMARY KEY) WITH (merge_mode = append, regions = 2)", "(k INT) WITH (regions = 2)"] {
        let mut world = with_table(columns).await;
        let rows = file(vec![("K", numbers(1..=50))]);
        assert_eq!(starts(&world.ingest(&rows, 10, Some(20)).await.1), [0, 10, 20]);
        world.restart(world.disk.clone()).await;
        let (count, pieces) = world.ingest(&rows, 16, None).await;
        assert_eq!((count, starts(&pieces)), (Ok(50), vec![30, 32, 48]));
        assert_eq!(world.ingest(&rows, 5, None).await.0, Ok(50));
        assert_eq!(world.count().await, "50 | 1275");
        let (changed, pieces) = world.ingest(&file(vec![("K", numbers(1..=60))]), 10, None).await;
        assert_eq!((changed.unwrap_err().code(), pieces.len()), ("duplicate_file", 0));
    }
}

#[tokio::test]
async fn a_bad_file_writes_nothing_and_its_error_names_the_row() {
    let world = with_table("(k INT PRIMARY KEY)").await;
    let with_null: ArrayRef = Arc::new((0..30).map(|k| (k != 24).then_some(k)).collect::<Int64Array>());
    let cut = file(vec![("k", numbers(0..30))]).content.slice(..100);
    for (bad, expected) in [
        (
            file(vec![("k", numbers((0..29).chain([1 << 40])))]),
            "[out_of_range] file \"a.parquet\", row 30: 1099511627776",
        ),
        (file(vec![("k", with_null)]), "[not_null] file \"a.parquet\", row 25: NULL in column \"k\""),
        (ParquetFile::new("cut", cut), "[evaluation] file \"cut\" is not a readable Parquet file"),
    ] {
        let (err, pieces) = world.ingest(&bad, 4, None).await;
        let err = err.unwrap_err().to_string();
        assert!(err.starts_with(expected) && pieces.is_empty(), "{err}");
    }
    assert_eq!(world.ingest(&file(vec![("k", numbers([]))]), 4, None).await.0, Ok(0));
}

#[tokio::test]
async fn a_small_file_with_large_rows_is_sent_in_small_pieces() {
    let world = with_table("(k INT PRIMARY KEY, s STRING)").await;
    let long = Arc::new(StringArray::from(vec!["x".repeat(900_000)]));
    let texts = DictionaryArray::<Int32Type>::new(vec![0; 7].into(), long);
    let (rows, pieces) = world.ingest(&file(vec![("k", numbers(0..7)), ("s", Arc::new(texts))]), 100, None).await;
    assert_eq!((rows, starts(&pieces)), (Ok(7), vec![0, 4]));
    assert!(pieces.iter().all(|(_, bytes)| *bytes < 4 << 20), "{pieces:?}");
}

#[tokio::test]
async fn a_file_is_cut_into_pieces_only_if_a_region_cannot_take_it_at_once() {
    for (count, has_pieces) in [(7, false), (38, true)] {
        let world = with_table("(k INT, s STRING)").await;
        let long = Arc::new(StringArray::from(vec!["x".repeat(900_000)]));
        let texts = DictionaryArray::<Int32Type>::new(vec![0; count as usize].into(), long);
        let rows = file(vec![("K", numbers(1..=count)), ("s", Arc::new(texts))]);

        let client = Client { node: world.node.clone(), pieces: Mutex::default(), loses: None };
        let loader = Loader::new(&client, "t", false).await.unwrap();
        for _ in 0..2 {
            assert_eq!(loader.load(&rows, &mut |_| {}).await, Ok(count as u64));
        }
        assert_eq!(!client.pieces.lock().is_empty(), has_pieces);
        assert_eq!(world.count().await, format!("{count} | {}", count * (count + 1) / 2));
    }
}

#[tokio::test]
async fn a_file_that_was_ingested_whole_is_recognised() {
    let world = with_table("(k INT PRIMARY KEY, s STRING) WITH (merge_mode = append, regions = 8)").await;
    let texts: DictionaryArray<Int32Type> = ["x", "y", "x"].into_iter().collect();
    let rows = file(vec![("k", numbers(1..=3)), ("s", Arc::new(texts))]);
    world.node.frontend().session().ingest_parquet("t", "./a.parquet", rows.content.clone(), WITHIN).await.unwrap();
    assert_eq!(world.ingest(&ParquetFile { alias: "./a.parquet".into(), ..rows }, 1, None).await.0, Ok(3));
    assert_eq!(world.count().await, "3 | 6");
}

#[tokio::test]
async fn a_rounded_key_is_refused_and_another_column_is_rounded() {
    let times = |counts: [i64; 2]| Arc::new(arrow::array::TimestampNanosecondArray::from(counts.to_vec())) as ArrayRef;
    let world = with_table("(k INT, at TIMESTAMP PRIMARY KEY, seen TIMESTAMP)").await;
    let fine = file(vec![("k", numbers(1..=2)), ("at", times([1_000, 1_200]))]);
    let session = world.node.frontend().session();
    let whole = session.ingest_parquet("t", "b.parquet", fine.content.clone(), WITHIN).await;
    for refused in [whole, world.ingest(&fine, 10, None).await.0] {
        assert_eq!(refused.map_err(|err| err.code()), Err("out_of_range"));
    }
    let exact = file(vec![("k", numbers(1..=2)), ("at", times([1_000, 2_000])), ("seen", times([1_000, 1_200]))]);
    assert_eq!(world.ingest(&exact, 10, None).await.0, Ok(2));
    assert_eq!(world.count().await, "2 | 3");
}

#[tokio::test]
async fn a_key_of_another_kind_is_refused_only_if_it_changes() {
    use arrow::array::{Float64Array, TimestampMicrosecondArray};
    let float = |value: f64| Arc::new(Float64Array::from(vec![value])) as ArrayRef;
    let hour = |hour: i64| TimestampMicrosecondArray::from(vec![hour * 3_600_000_000]).with_timezone("Europe/Berlin");
    let time = |at: i64| Arc::new(hour(at)) as ArrayRef;
    for (of, rounded, exact) in [("DECIMAL(5, 2)", float(1.231), float(1.23)), ("DATE", time(25), time(24))] {
        let world = with_table(&format!("(k {of} PRIMARY KEY)")).await;
        let refused = world.ingest(&file(vec![("k", rounded)]), 10, None).await.0;
        assert_eq!(refused.map_err(|err| err.code()), Err("out_of_range"), "{of}");
        assert_eq!(world.ingest(&file(vec![("k", exact)]), 10, None).await.0, Ok(1), "{of}");
    }
}

#[tokio::test]
async fn no_table_takes_more_files_at_once_than_it_remembers() {
    let world = with_table("(k INT PRIMARY KEY)").await;
    let client = Client { node: world.node.clone(), pieces: Mutex::default(), loses: None };
    let loader = Loader::new(&client, "t", false).await.unwrap();
    let most = world.node.frontend().options().ingested_files as usize;
    let checked = [most, most + 1].map(|files| loader.check_file_count(files).map_err(|err| err.code()));
    assert_eq!(checked, [Ok(()), Err("out_of_range")]);
}

#[tokio::test]
async fn a_range_index_of_pandas_gives_its_column() {
    let frame = |stop: i64| {
        let index = format!(r#"{{"kind": "range", "name": "K", "start": 100, "stop": {stop}, "step": 10}}"#);
        let rows =
            RecordBatch::try_from_iter([("v", Arc::new(Int64Array::from_iter_values(0..4)) as ArrayRef)]).unwrap();
        ParquetFile::of_frame("a.parquet", &rows, format!(r#"{{"index_columns": [{index}]}}"#))
    };
    let world = with_table("(k INT, v BIGINT)").await;
    let refused = world.ingest(&frame(200), 2, None).await.0.unwrap_err().to_string();
    assert!(refused.contains(r#"pandas index "K": it has 4 rows of a range of 10"#), "{refused}");
    // The second attempt resumes in the middle of the range.
    assert!(world.ingest(&frame(140), 2, Some(0)).await.0.is_err());
    assert_eq!(world.ingest(&frame(140), 2, None).await.0, Ok(4));
    assert_eq!(world.count().await, "4 | 460");
}
