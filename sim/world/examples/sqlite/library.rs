//! A small binding of the system's SQLite. It loads the library at run time, so the example builds without it.
#![expect(unsafe_code, reason = "SQLite is a C library")]

use std::ffi::{CStr, CString, c_char, c_int, c_void};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::ptr::null_mut;

use seedbed_world::crash::Outcome;

const LIBRARY: &CStr = c"libsqlite3.so.0";

type Handle = *mut c_void;
type OnRow = unsafe extern "C" fn(&mut Vec<String>, c_int, &*const c_char, *const c_void) -> c_int;

#[derive(Clone, Copy)]
pub struct Sqlite {
    open: unsafe extern "C" fn(*const c_char, &mut Handle) -> c_int,
    exec: unsafe extern "C" fn(Handle, *const c_char, OnRow, &mut Vec<String>, *mut c_void) -> c_int,
    errmsg: unsafe extern "C" fn(Handle) -> *const c_char,
    close: unsafe extern "C" fn(Handle) -> c_int,
}

pub struct Connection {
    sqlite: Sqlite,
    handle: Handle,
}

impl Sqlite {
    pub fn load() -> Outcome<Sqlite> {
        // SAFETY: the fields have the types of sqlite3.h. The library is never unloaded.
        unsafe {
            let library = libc::dlopen(LIBRARY.as_ptr(), libc::RTLD_LAZY);
            if library.is_null() {
                return Err(format!("{LIBRARY:?} cannot be loaded; on Debian, install libsqlite3-0").into());
            }
            Ok(Sqlite {
                open: function(library, c"sqlite3_open")?,
                exec: function(library, c"sqlite3_exec")?,
                errmsg: function(library, c"sqlite3_errmsg")?,
                close: function(library, c"sqlite3_close")?,
            })
        }
    }

    pub fn open(self, path: &Path) -> Outcome<Connection> {
        let path = CString::new(path.as_os_str().as_bytes())?;
        let mut connection = Connection { sqlite: self, handle: null_mut() };
        // SAFETY: both arguments outlive the call.
        let code = unsafe { (self.open)(path.as_ptr(), &mut connection.handle) };
        connection.check(code).map(|()| connection)
    }
}

impl Connection {
    /// Runs statements. Returns the first column of their rows.
    pub fn run(&self, sql: &str) -> Outcome<Vec<String>> {
        let sql = CString::new(sql)?;
        let mut rows = Vec::new();
        // SAFETY: the connection is open, and SQLite passes `rows` only to `on_row`.
        let code = unsafe { (self.sqlite.exec)(self.handle, sql.as_ptr(), on_row, &mut rows, null_mut()) };
        self.check(code).map(|()| rows)
    }

    fn check(&self, code: c_int) -> Outcome<()> {
        // SAFETY: the message is valid until the next call.
        if code == 0 { Ok(()) } else { Err(unsafe { text((self.sqlite.errmsg)(self.handle)) }.into()) }
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        // SAFETY: the handle is not used again.
        unsafe { (self.sqlite.close)(self.handle) };
    }
}

/// `F` must be the type of a pointer to that function.
unsafe fn function<F>(library: Handle, name: &CStr) -> Outcome<F> {
    // SAFETY: the caller passes a loaded library, and the right type.
    unsafe {
        let address = libc::dlsym(library, name.as_ptr());
        if address.is_null() {
            Err(format!("SQLite lacks {name:?}").into())
        } else {
            Ok(std::mem::transmute_copy(&address))
        }
    }
}

unsafe extern "C" fn on_row(rows: &mut Vec<String>, _: c_int, first: &*const c_char, _: *const c_void) -> c_int {
    // SAFETY: SQLite passes a C string or null.
    rows.push(unsafe { text(*first) });
    0
}

unsafe fn text(pointer: *const c_char) -> String {
    // SAFETY: the caller passes a C string or null.
    if pointer.is_null() { "NULL".into() } else { unsafe { CStr::from_ptr(pointer) }.to_string_lossy().into() }
}
