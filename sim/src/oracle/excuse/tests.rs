use super::*;

const T: (&str, Option<TableId>) = ("t", Some(TableId(1)));
const KEY: &[Value] = &[Value::Int(1)];
const SST: &str = "replicas/4/sst/7.parquet";
const MANIFEST: &str = "replicas/4/manifest/3.delta";
const SEGMENT: &str = "log/00000000000000000002.seg";

fn corrupted(path: &str) -> Disk {
    Disk { corrupted: files(path), was_damaged: true, ..Disk::default() }
}

fn unreadable(path: &str) -> Disk {
    Disk { unreadable: files(path), was_damaged: true, ..Disk::default() }
}

fn files(path: &str) -> BTreeSet<String> {
    [path.to_string()].into()
}

fn liar(has_lost_power: bool) -> Disk {
    Disk { has_lied: true, has_lost_power, ..Disk::default() }
}

fn intact() -> Stored {
    Stored { has_files: true, ..Stored::default() }
}

fn set_aside() -> Stored {
    Stored { set_aside: Some(Default::default()), is_superseded: true, ..intact() }
}

fn lost(writes: u64, is_by_remedy: bool) -> [LostWrites; 1] {
    let (rows, writes) = (writes, [(KEY.to_vec(), writes)].into());
    [LostWrites { table: Some("t".into()), keyed: T.1, at: 5, writes, rows, unproven: None, is_by_remedy }]
}

#[test]
fn a_lost_write_covers_one_row() {
    let mut losses = lost(2, false);
    assert_eq!([(); 3].map(|()| missing_row(&mut losses, &[], T, KEY, 5)), [Some(Ok(())), Some(Ok(())), None]);
}

/// For each excuse: the arguments that it covers, and the nearest ones that it does not.
macro_rules! cases {
    ($($excuse:ident: [$($covered:tt),+] but not [$($bare:tt),+];)*) => {
        const TESTED: &[&str] = &[$(stringify!($excuse)),*];
        $(mod $excuse {
            use super::*;

            #[test]
            fn covers_its_case() {
                $(assert!($excuse $covered.is_some(), "{}", stringify!($covered));)+
            }

            #[test]
            fn does_not_cover_the_nearest_case() {
                $(assert!($excuse $bare.is_none(), "{}", stringify!($bare));)+
            }
        })*
    };
}

cases! {
    missing_row: [
        (&mut lost(1, false), &[], T, KEY, 5),
        (&mut lost(1, false), &[], ("t", None), &[], 5),
        (&mut [], &[liar(true)], T, KEY, 5)
    ] but not [
        (&mut lost(1, false), &[], T, KEY, 6),
        (&mut lost(1, false), &[], T, &[Value::Int(2)], 5),
        (&mut lost(1, false), &[], ("u", None), KEY, 5),
        (&mut [], &[liar(false)], T, KEY, 5)
    ];
    query: [(&lost(1, true), &["t".into()])] but not [(&lost(1, false), &["t".into()]), (&lost(1, true), &["u".into()])];
    erasure: [(&Stored { has_damaged_log: true, ..intact() }), (&Stored { is_given_up: true, ..intact() })]
        but not [(&Stored { is_out_of_reach: true, ..intact() })];
    emptying: [(&Stored { has_expired: true, ..set_aside() }), (&Stored { has_full_disk: true, ..set_aside() })]
        but not [
            (&set_aside()),
            (&Stored { has_expired: true, has_full_disk: true, is_superseded: false, ..set_aside() }),
            (&Stored { has_full_disk: true, is_superseded: true, ..intact() })
        ];
    passing_over: [(&Stored { is_out_of_reach: true, ..intact() })] but not [(&intact())];
    scan: [(&corrupted(SST), SST, false, false), (&unreadable(SST), SST, true, true)] but not [
        (&corrupted(SST), SST, true, true),
        (&unreadable(SST), SST, false, false),
        (&unreadable(SEGMENT), SST, false, true)
    ];
    refusal: [(Invalid::ViewNotReady, false), (Invalid::ViewFailed, true)] but not [(Invalid::ViewNotReady, true)];
    lasting_damage: [(&corrupted(SST), true)] but not [(&corrupted(SST), false), (&Disk::default(), true)];
    promise: [(&corrupted(SEGMENT)), (&liar(false))] but not [(&corrupted(SST)), (&unreadable(SEGMENT))];
    damage_report: [(&liar(true))] but not [(&liar(false))];
    closed_store: [(&corrupted(SEGMENT), false), (&Disk::default(), true)] but not [(&corrupted(SST), false)];
    latent_file: [(SST, &[Stored { is_wiped: true, ..intact() }])] but not [(SST, &[intact()]), (SEGMENT, &[])];
    progress: [(&[Disk::default(), liar(false)])] but not [(&[corrupted(SEGMENT)])];
    restart: [(&[(corrupted(SST), false)]), (&[(corrupted(SST), true), (corrupted(SST), true)])]
        but not [(&[(corrupted(SST), true), (corrupted("damaged/log/2.seg"), false)])];
    image_file: [(&files(SST), SST)] but not [(&files(SEGMENT), SST)];
    image_folder: [(&files(MANIFEST), "replicas/4"), (&files(SEGMENT), "log")]
        but not [(&files(SST), "replicas/4"), (&files("replicas/41/CURRENT"), "replicas/4")];
    discarded_log: [(true)] but not [(false)];
    leftover: [
        (&Disk { unremovable: files(SST), ..Disk::default() }, SST),
        (&Disk { hit: files("replicas/4/manifest/4.delta"), ..Disk::default() }, MANIFEST)
    ] but not [(&Disk { hit: files(SST), ..Disk::default() }, SST), (&Disk { hit: files(SST), ..Disk::default() }, MANIFEST)];
    lost_replica: [(true, false), (false, true)] but not [(false, false)];
    doomed_view: [(&doomed(TableId(1)), TableId(1))] but not [(&doomed(TableId(1)), TableId(2))];
    rewound_index: [(&[TableId(1)].into(), TableId(1))] but not [(&[TableId(1)].into(), TableId(2))];
    rewound_split: [(&[TableId(1)].into(), TableId(1))] but not [(&[TableId(1)].into(), TableId(2))];
    rewound_catalog: [(true)] but not [(false)];
    demands: [(&[corrupted(SST)], false, true), (&[], true, true)]
        but not [(&[Disk::default()], false, true), (&[corrupted(SST)], true, false)];
}

/// The name of each excuse.
fn excuses() -> Vec<&'static str> {
    let excuse = |item: &'static str| {
        let signature = item.strip_prefix("/// ")?.split_once("\npub(crate) fn ")?.1;
        Some(signature.split_once('(')?.0)
    };
    let source = include_str!("../excuse.rs");
    let all = Vec::from_iter(source.split("\n\n").filter_map(excuse));
    assert_eq!(all.len(), source.matches("fn ").count(), "each function is a documented excuse");
    all
}

#[test]
fn each_excuse_has_both_cases() {
    assert_eq!(excuses(), TESTED);
}

#[test]
fn no_check_asks_a_disk_about_damage() {
    // The record itself, the reader of disk images, the check of damage reports, and the injector's choice and count of faults.
    let readers =
        ["truth.rs", "images.rs", "oracle/damage.rs", "inject/wear.rs", "inject/accounts.rs", "excuse/tests.rs"];
    let root = glob::Pattern::escape(env!("CARGO_MANIFEST_DIR"));
    let files = ["oracle", "run"].map(|folder| glob::glob(&format!("{root}/src/{folder}/**/*.rs")).unwrap());
    for path in
        files.into_iter().flatten().map(Result::unwrap).filter(|it| !readers.iter().any(|one| it.ends_with(one)))
    {
        let text = std::fs::read_to_string(&path).unwrap();
        for line in text.lines().filter(|line| !line.contains("images::inspect(")) {
            let asks = [
                ".rotten()",
                ".harms()",
                "::rotten",
                ".is_sound(&",
                ".is_sound(\"",
                ".lies",
                "has_damaged(",
                "is_erased(",
            ];
            assert!(!asks.iter().any(|ask| line.contains(ask)), "{}: use `hub::truth` in: {line}", path.display());
        }
    }
}

fn doomed(view: TableId) -> Model {
    let mut model = Model::default();
    model.doom(&[view]);
    model
}
