//! Sources of nondeterminism that real code has had. A self-test uses each on purpose, and `sim doctor` must find it.

use std::collections::HashSet;
use std::fs::File;
use std::io::Read;
use std::time::SystemTime;

/// A source of nondeterminism.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Nondeterminism {
    /// A real time that was read before the simulation, such as the start of the process.
    WallClock,
    /// Bytes from the system's random device, which the simulation does not intercept.
    Random,
    /// The order of a `HashMap`, if a map from before the simulation has seeded the thread's hash keys.
    MapOrder,
    /// The branch that an unbiased `select!` takes. Its seed comes from those hash keys too.
    Select,
    /// A memory address.
    Address,
    /// A variable of the environment.
    Environment,
}

/// What has leaked before the run began.
#[derive(Clone, Copy, Debug)]
pub struct Before {
    started: SystemTime,
}

impl Nondeterminism {
    /// All, by the names of their self-tests.
    pub const ALL: &'static [(&'static str, Nondeterminism)] = &[
        ("wall_clock", Nondeterminism::WallClock),
        ("random", Nondeterminism::Random),
        ("map_order", Nondeterminism::MapOrder),
        ("select", Nondeterminism::Select),
        ("address", Nondeterminism::Address),
        ("environment", Nondeterminism::Environment),
    ];

    /// Prepares the leak on the simulation's thread, before the runtime exists.
    pub fn before(self) -> Before {
        if matches!(self, Nondeterminism::MapOrder | Nondeterminism::Select) {
            let _keys = std::hash::RandomState::new();
        }
        Before { started: SystemTime::now() }
    }

    /// The leaked value, as the run sees it.
    pub async fn seen(self, before: Before) -> String {
        match self {
            Nondeterminism::WallClock => format!("{:?}", before.started),
            Nondeterminism::Random => {
                let mut bytes = [0; 8];
                let read = File::open("/dev/urandom").and_then(|mut file| file.read_exact(&mut bytes));
                format!("{read:?} {bytes:?}")
            }
            Nondeterminism::MapOrder => format!("{:?}", (0..32).collect::<HashSet<u32>>()),
            Nondeterminism::Select => {
                let mut taken = 0_u64;
                for _ in 0..64 {
                    taken = taken << 1
                        | tokio::select! {
                            () = std::future::ready(()) => 1,
                            () = std::future::ready(()) => 0,
                        };
                }
                format!("{taken:064b}")
            }
            Nondeterminism::Address => format!("{:p}", Box::new(0u64)),
            Nondeterminism::Environment => format!("{:?}", std::env::var("TZ")),
        }
    }
}
