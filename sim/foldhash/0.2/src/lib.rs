//! Stands in for foldhash 0.2, the default hasher of hashbrown. The hashers are those of foldhash 0.1.
//!
//! foldhash takes its seeds from addresses and the time. Under `cfg(madsim)`, this crate uses fixed seeds instead. The
//! server keeps random ones.
#![no_std]

#[cfg(feature = "std")]
extern crate std;

#[cfg(all(feature = "demand-madsim", not(madsim)))]
mod missing_flag;

pub use published::SharedSeed;
#[cfg(feature = "std")]
pub use published::{HashMapExt, HashSetExt};

#[cfg(feature = "std")]
pub type HashMap<K, V> = std::collections::HashMap<K, V, fast::RandomState>;
#[cfg(feature = "std")]
pub type HashSet<T> = std::collections::HashSet<T, fast::RandomState>;

macro_rules! family {
    ($name:ident) => {
        pub mod $name {
            pub use published::$name::FixedState;
            #[cfg(madsim)]
            pub use published::$name::FixedState as RandomState;
            #[cfg(not(madsim))]
            pub use published::$name::RandomState;
            use published::$name::SeedableRandomState as Seedable;

            pub type FoldHasher<'a> = published::$name::FoldHasher;

            #[derive(Clone, Debug)]
            pub struct SeedableRandomState(Seedable);

            impl SeedableRandomState {
                pub fn random() -> Self {
                    Self(if cfg!(madsim) { Seedable::fixed() } else { Seedable::random() })
                }

                pub fn fixed() -> Self {
                    Self(Seedable::fixed())
                }

                #[inline]
                pub fn with_seed(seed: u64, shared: &'static crate::SharedSeed) -> Self {
                    Self(Seedable::with_seed(seed, shared))
                }
            }

            impl Default for SeedableRandomState {
                fn default() -> Self {
                    Self::random()
                }
            }

            impl core::hash::BuildHasher for SeedableRandomState {
                type Hasher = FoldHasher<'static>;

                #[inline]
                fn build_hasher(&self) -> Self::Hasher {
                    self.0.build_hasher()
                }
            }
        }
    };
}

family!(fast);
family!(quality);
