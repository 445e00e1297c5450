//! A file on a disk image that remembers the image after each change.

use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use seedbed_world::image::Image;

const PATH: &str = "db";

/// What redb's `StorageBackend` needs. Clones are the same file.
#[derive(Clone, Debug)]
pub struct Backend(Arc<Mutex<State>>);

#[derive(Debug)]
struct State {
    image: Image,
    moments: Vec<Moment>,
}

/// The disk just after one operation.
#[derive(Debug)]
pub struct Moment {
    pub operation: String,
    pub image: Image,
}

/// An image with an empty, durable file.
pub fn empty_image(sector_bytes: u64) -> io::Result<Image> {
    let mut image = Image::new();
    image.set_sector_bytes(sector_bytes)?;
    image.create(PATH)?;
    image.sync_dir("")?;
    Ok(image)
}

impl Backend {
    pub fn on(image: Image) -> Backend {
        Backend(Arc::new(Mutex::new(State { image, moments: Vec::new() })))
    }

    /// The moments since the last call.
    pub fn take_moments(&self) -> Vec<Moment> {
        std::mem::take(&mut self.state().moments)
    }

    pub fn file_len(&self) -> io::Result<u64> {
        self.state().image.len(PATH)
    }

    pub fn read_exact(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        let bytes = self.state().image.read(PATH, offset, out.len())?;
        if bytes.len() < out.len() {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        out.copy_from_slice(&bytes);
        Ok(())
    }

    pub fn write_all(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.change(format!("write of {} bytes at {offset}", bytes.len()), |image| image.write(PATH, offset, bytes))
    }

    pub fn resize(&self, len: u64) -> io::Result<()> {
        self.change(format!("set_len to {len}"), |image| image.set_len(PATH, len))
    }

    pub fn sync(&self) -> io::Result<()> {
        self.change("sync".to_string(), |image| image.sync(PATH))
    }

    fn change(&self, operation: String, change: impl FnOnce(&mut Image) -> io::Result<()>) -> io::Result<()> {
        let mut state = self.state();
        change(&mut state.image)?;
        // A clone shares its content with the image, so this is cheap.
        let image = state.image.clone();
        state.moments.push(Moment { operation, image });
        Ok(())
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
