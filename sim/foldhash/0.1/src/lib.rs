//! Stands in for foldhash 0.1 in projects that use the simulated world. Seedbed itself does not use it.
//!
//! All seeds are fixed, in every build. The hasher is ahash: a project that patches both versions of foldhash can reach
//! no published one.
#![no_std]

#[cfg(feature = "std")]
extern crate std;

#[derive(Clone, Debug)]
pub struct SharedSeed(u64);

impl SharedSeed {
    pub const fn from_u64(seed: u64) -> Self {
        SharedSeed(seed)
    }

    pub const fn global_fixed() -> &'static Self {
        &SharedSeed(0)
    }

    pub fn global_random() -> &'static Self {
        Self::global_fixed()
    }
}

pub use fast as quality;

pub mod fast {
    use core::hash::{BuildHasher, Hasher};

    pub use self::FixedState as RandomState;
    use crate::SharedSeed;

    #[derive(Clone)]
    pub struct FoldHasher(ahash::AHasher);

    impl FoldHasher {
        #[inline]
        pub fn with_seed(seed: u64, shared: &SharedSeed) -> Self {
            FoldHasher(ahash::RandomState::with_seeds(seed, shared.0, 0, 0).build_hasher())
        }
    }

    impl Hasher for FoldHasher {
        #[inline]
        fn write(&mut self, bytes: &[u8]) {
            self.0.write(bytes);
        }

        #[inline]
        fn finish(&self) -> u64 {
            self.0.finish()
        }
    }

    #[derive(Clone, Copy, Debug, Default)]
    pub struct FixedState(u64);

    impl FixedState {
        pub const fn with_seed(seed: u64) -> Self {
            FixedState(seed)
        }
    }

    impl BuildHasher for FixedState {
        type Hasher = FoldHasher;

        #[inline]
        fn build_hasher(&self) -> FoldHasher {
            FoldHasher::with_seed(self.0, SharedSeed::global_fixed())
        }
    }

    #[derive(Clone, Copy, Debug, Default)]
    pub struct SeedableRandomState(u64, u64);

    impl SeedableRandomState {
        pub fn random() -> Self {
            Self::default()
        }

        pub fn fixed() -> Self {
            Self::default()
        }

        pub fn with_seed(seed: u64, shared: &'static SharedSeed) -> Self {
            SeedableRandomState(seed, shared.0)
        }
    }

    impl BuildHasher for SeedableRandomState {
        type Hasher = FoldHasher;

        #[inline]
        fn build_hasher(&self) -> FoldHasher {
            FoldHasher::with_seed(self.0, &SharedSeed(self.1))
        }
    }
}

/// A collection of `std` with this hasher, and the trait that gives it the usual constructors.
#[cfg(feature = "std")]
macro_rules! collection {
    ($name:ident<$($item:ident),+>, $constructors:ident) => {
        pub type $name<$($item),+> = std::collections::$name<$($item),+, fast::FixedState>;

        pub trait $constructors: Sized {
            fn with_capacity(capacity: usize) -> Self;

            fn new() -> Self {
                Self::with_capacity(0)
            }
        }

        impl<$($item),+> $constructors for $name<$($item),+> {
            fn with_capacity(capacity: usize) -> Self {
                Self::with_capacity_and_hasher(capacity, fast::FixedState::default())
            }
        }
    };
}

#[cfg(feature = "std")]
collection!(HashMap<K, V>, HashMapExt);
#[cfg(feature = "std")]
collection!(HashSet<T>, HashSetExt);
