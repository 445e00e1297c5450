//! What each signature means, in the words of the field.
//!
//! Signatures are stable, because reports, planted bugs and regressions are matched by them. This table gives the
//! sentence for the `what` line where the signature alone is hard to read.

const MEANINGS: &[(&str, &str)] = &[
    ("a read saw what it must not", "a read returned a stale row, or one that was never written"),
    ("the table holds what nobody wrote", "the table has a row that no client wrote"),
    ("a write was applied again", "a write was applied more often than it was sent"),
    (
        "a statement about a table of its own ended otherwise",
        "a DDL statement on a client's own table had the wrong result",
    ),
    (
        "a region has other legs than the views have that read it",
        "a region's fills do not match the views that read it",
    ),
    ("a leg is not what its log says", "a leader reports another state of a fill than its log has"),
    ("a fill is said to be ready before it is", "SHOW JOBS reports a view as ready while it is still filling"),
    ("a fill is said to be further than it is", "SHOW JOBS reports more progress than the view has stored"),
    ("a backfill is said to be further than it is", "SHOW JOBS reports more progress than the index has stored"),
    (
        "a leader does not begin where the region of the view is",
        "a leader did not resume the fill at the view's stored position",
    ),
    (
        "more is sent again than a window for each hello",
        "a leader sent more than a window of batches from a wrong position",
    ),
    ("a batch says that fewer rows were read than were", "the count of rows read went down from one batch to the next"),
    ("a batch is of a window that was not begun", "a batch belongs to a round that the source has not started"),
    ("a batch is of a window that ends in the middle of a write", "a batch contains only part of a write"),
    (
        "a region of a view writes rows of a batch that it does not take",
        "a view wrote the rows of a batch that it refused",
    ),
    (
        "a region of a view takes what it must not, or refuses what it must take",
        "a view gave the wrong answer to a fill's leader",
    ),
    ("a leg that is gone goes on", "a fill continued after its view was dropped"),
    ("a leader that does not read for a leg is heard", "a fenced leader changed the state of a fill"),
    ("a leg is answered wrongly", "a source region gave the wrong answer to a step of a fill"),
    ("a leg goes back", "the stored state of a fill moved backwards"),
    (
        "a round ends elsewhere than at the newest sequence of its entry",
        "a round does not end at the source's newest sequence",
    ),
    ("a round's end moves", "the end of a round changed while the round was running"),
    ("a leg is through with what it did not read", "a fill marked rows as done that it did not read"),
    ("a leg was not taken over as often as it says", "a fill counts its takeovers wrongly"),
    (
        "rows of a round that is not through count, or those of one that is do not",
        "a fill counts the rows of its rounds wrongly",
    ),
    ("two leaders read for a leg under one epoch", "two leaders ran a fill with the same epoch, so neither is fenced"),
    (
        "a region of a view is not what its query gives",
        "a view's rows differ from its query over the feeder rows that it has received",
    ),
    ("a view is not what its query gives", "a view's rows differ from its query"),
    ("SELECT returns other rows of a view than are in it", "SELECT returns other rows than the view has stored"),
    (
        "the query of a view cannot be run over what it has",
        "a view's query fails on the feeder rows that the view has received",
    ),
    (
        "an index has other entries than its table has rows",
        "the entries of an index do not match the rows of its table",
    ),
    ("an index finds other rows than there are", "a lookup in an index returned the wrong rows"),
    ("a replica finds other rows of a value than there are", "a filtered scan of a replica returned the wrong rows"),
    ("a replica's content is not what its log says", "a replica's rows differ from those that its log wrote"),
    ("a replica's changes are not what its log says", "a replica reports other changes than its log wrote"),
    ("a replica does not keep what is pinned", "a replica dropped row versions that are still pinned"),
    ("a replica reads a file of before a truncation", "a replica still reads a file from before a TRUNCATE"),
    ("a region pins something else than its log says", "a region's pins differ from those in its log"),
    ("replicas of a region cannot say what they have", "a replica could not compute its checksum"),
    ("replicas of a region have other rows at the same entry", "replicas have different rows after the same log entry"),
    (
        "replicas of a region have other side states at the same entry",
        "replicas have different metadata after the same log entry",
    ),
    ("an entry gives its rows other sequences than the next ones", "a log entry skipped or reused sequence numbers"),
    ("a replica was mended with an older state", "a replica was repaired from a peer with an older state"),
    ("the log starts behind what is in files", "the log was purged beyond the last flushed entry"),
    ("a file is damaged, and no fault did it", "a node found a damaged or missing file, and no fault explains it"),
    (
        "a SELECT returns rows of no state that it may read",
        "a SELECT returned stale or wrong rows: its query gives others in every state between its start and its answer",
    ),
    ("damage of a log is called something else", "a corrupted log was reported with another error than `damaged`"),
];

/// The sentence that explains a signature. A signature that needs none is returned as it is.
pub(crate) fn meaning(signature: &str) -> &str {
    MEANINGS.iter().find(|(known, _)| *known == signature).map_or(signature, |(_, meaning)| meaning)
}
