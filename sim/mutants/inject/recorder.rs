//! Stands between `sim` and each of its workers. This file becomes a module of the program's copy.
//!
//! Workers get no environment, so the file `switches` beside the program names the mutants that are on.
//! Each worker leaves its `job`, its `report` and the mutants that it `reached` in `runs/NUMBER`, beside the program too.

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::process::{self, Command, Stdio};
use std::{env, thread};

/// In a worker that `sim` has started, runs the real worker and exits. Returns in any other process.
pub fn enter() {
    if env::args_os().skip(1).eq(["worker"]) && env::var_os("MUTANTS_ON").is_none() {
        if let Err(err) = record() {
            eprintln!("the run cannot be recorded: {err}");
            process::exit(16);
        }
    }
}

fn record() -> io::Result<()> {
    let program = env::current_exe()?;
    let Ok(switches) = fs::read_to_string(program.with_file_name("switches")) else { return Ok(()) };
    let runs = program.with_file_name("runs");
    let mut number = fs::read_dir(&runs)?.count();
    let folder = loop {
        let folder = runs.join(number.to_string());
        match fs::create_dir(&folder) {
            Err(err) if err.kind() == io::ErrorKind::AlreadyExists => number += 1,
            created => break created.map(|()| folder)?,
        }
    };

    let mut command = Command::new(program);
    command.arg("worker").env("MUTANTS_ON", switches).env("MUTANTS_REACHED", folder.join("reached"));
    let mut worker = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
    let mut input = worker.stdin.take().expect("it is piped");
    let mut job = File::create(folder.join("job"))?;
    thread::spawn(move || {
        let mut buffer = [0; 8192];
        while let length @ 1.. = io::stdin().read(&mut buffer)? {
            job.write_all(&buffer[..length])?;
            input.write_all(&buffer[..length])?;
        }
        io::Result::Ok(())
    });

    for line in BufReader::new(worker.stdout.take().expect("it is piped")).lines() {
        let line = line? + "\n";
        if line.starts_with("{\"report\"") {
            fs::write(folder.join("report"), &line)?;
        }
        io::stdout().write_all(line.as_bytes())?;
    }
    match worker.wait()?.code() {
        Some(code) => process::exit(code),
        None => process::abort(),
    }
}
