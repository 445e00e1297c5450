use sim::test::{Event, Simulation};

const SCENARIO: &str = r#"# A leader crashes halfway through a fill.
sql = """CREATE TABLE t (k INT PRIMARY KEY); INSERT INTO t VALUES (1), (2), (3), (4), (5), (6), (7), (8);
CREATE MATERIALIZED VIEW v AS SELECT sum(k) AS total FROM t"""
on = [{ fill = "v", progress = "50%", do.crash = "leader of it" }]"#;

#[test]
fn a_fill_resumes_in_its_round() {
    let mut resumes = 0;
    let test = Simulation::text(SCENARIO).seeds(1..=2).invariant("the fill resumes in round 1", move |moment| {
        if let Some(Event::FillResumed { round, .. }) = moment.event() {
            assert_eq!(*round, 1);
            resumes += 1;
        }
        assert!(!moment.is_end() || resumes > 0, "it never resumed");
    });
    insta::allow_duplicates!(test.run(|run| insta::assert_snapshot!(run.rows(), @r"
    SELECT * FROM v
      total
      -----
      36
    ")));
}
