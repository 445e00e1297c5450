//! Stops a build of the simulator that lacks `--cfg madsim`. The causes are in the order of Cargo's precedence.

const CAUSE: &str = if option_env!("CARGO_ENCODED_RUSTFLAGS").is_some() {
    "the simulator needs `--cfg madsim`, and the variable CARGO_ENCODED_RUSTFLAGS replaces that flag. Unset the \
     variable, or add the flag to it."
} else if option_env!("RUSTFLAGS").is_some() {
    "the simulator needs `--cfg madsim`, and the variable RUSTFLAGS replaces that flag. Unset the variable, or add the \
     flag to it."
} else {
    "the simulator needs `--cfg madsim`. In a checkout, `target.TRIPLE.rustflags` has replaced that flag: add the flag \
     to it, in ~/.cargo/config.toml or in CARGO_TARGET_TRIPLE_RUSTFLAGS. Elsewhere, as with `cargo install --git`, set \
     RUSTFLAGS=\"--cfg madsim\"."
};

const _: () = panic!("{}", CAUSE);
