use std::io::{Read, Write};
use std::net::TcpStream;

use super::{Local, until};

/// The whole answer to `request`, or as much as arrived.
pub fn exchange(mut stream: impl Read + Write, request: &str) -> String {
    let mut answer = Vec::new();
    let _ = stream.write_all(request.as_bytes()).and_then(|()| stream.read_to_end(&mut answer));
    String::from_utf8_lossy(&answer).into_owned()
}

pub fn get(path: &str) -> String {
    format!("GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n")
}

#[test]
fn the_http_port_serves_metrics_and_refuses_the_rest() {
    let local = Local::started(1);
    let connect = || TcpStream::connect(local.addr("http", 1)).unwrap();
    local.csv("CREATE TABLE t (k INT PRIMARY KEY); INSERT INTO t VALUES (1), (2)");
    let metrics = exchange(connect(), &get("/metrics?x=1"));
    let (head, body) = metrics.split_once("\r\n\r\n").unwrap();
    assert!(
        head.contains("text/plain; version=0.0.4") && head.contains(&format!("Length: {}\r", body.len())),
        "{head}"
    );
    let is_written = |line: &str| line.starts_with("seedbed_write_rows_total{node=\"1\"") && line.ends_with(" 2");
    assert!(body.lines().any(is_written), "{body}");
    for (request, status, end) in [
        (get("/health"), "200", "{\"node\":1,\"status\":\"ok\"}\n"),
        ("HEAD /health HTTP/1.0\r\n\r\n".into(), "200", "\r\n\r\n"),
        (get("/"), "404", "/health/live\n"),
        ("POST /metrics HTTP/1.1\r\nContent-Length: 1\r\n\r\nx".into(), "405", "GET and HEAD\n"),
        ("\u{1}\u{2}".into(), "400", "\n"),
        (get(&"/x".repeat(10_000)), "431", "8192 bytes\n"),
    ] {
        let answer = exchange(connect(), &request);
        assert!(answer.starts_with(&format!("HTTP/1.1 {status} ")) && answer.ends_with(end), "{status}: {answer}");
    }
    let mut silent: Vec<TcpStream> = (0..64).map(|_| connect()).collect();
    assert!(exchange(connect(), &get("/health")).ends_with("the limit of 64 connections is reached\n"));
    assert!(exchange(silent.swap_remove(0), "").starts_with("HTTP/1.1 408 "));
}

#[test]
fn a_node_without_a_majority_is_live_but_not_healthy() {
    let local = Local::started(2);
    let ask = |path| exchange(TcpStream::connect(local.addr("http", 1)).unwrap(), &get(path));
    until("it is healthy", || ask("/health").starts_with("HTTP/1.1 200 ").then_some(()));
    local.kill_node(2);
    let answer = until("it is not", || Some(ask("/health")).filter(|answer| answer.starts_with("HTTP/1.1 503 ")));
    assert!(answer.contains("\"status\":\"unavailable\""), "{answer}");
    assert!(ask("/health/live").starts_with("HTTP/1.1 200 "));
}
