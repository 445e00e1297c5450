//! A change to the disk finishes even if its caller is dropped.
//!
//! A real disk call runs on a blocking thread, and dropping its future does not stop it. A rename or write can therefore take effect
//! after its caller has released its locks. [`Detached`] does the same: it polls an operation in the caller's task, and hands an
//! unfinished one to a background task when the caller is dropped. The trace shows that as `disk.abandoned`.
//!
//! The background task belongs to the node's process, so a crash ends it. Reads are simply dropped, because they change nothing.

use std::future::{Future, poll_fn};
use std::io;
use std::sync::{Arc, Mutex, PoisonError};

use async_trait::async_trait;
use bytes::Bytes;
use futures::channel::mpsc::{UnboundedReceiver, UnboundedSender, unbounded};
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt};
use seedbed_io::disk::{Disk, File, Open, Space};

use super::FileClass;
use super::mount::Mounted;

/// An operation without a caller, and the path that it works on.
type Abandoned = (Arc<str>, BoxFuture<'static, ()>);

/// A mounted disk whose changes outlive their callers.
#[derive(Clone, Debug)]
pub(super) struct Detached<C> {
    disk: Mounted<C>,
    abandoned: UnboundedSender<Abandoned>,
    /// Taken by the background task, which starts when an operation first has to wait.
    queue: Arc<Mutex<Option<UnboundedReceiver<Abandoned>>>>,
}

#[derive(Debug)]
struct DetachedFile<C> {
    disk: Detached<C>,
    file: Arc<dyn File>,
    path: Arc<str>,
}

/// An operation that its caller still polls.
struct InFlight<'a, C: FileClass, T: 'static> {
    disk: &'a Detached<C>,
    path: Arc<str>,
    /// None once it has finished.
    operation: Option<BoxFuture<'static, T>>,
}

impl<C: FileClass> Detached<C> {
    pub(super) fn new(disk: Mounted<C>) -> Self {
        let (abandoned, queue) = unbounded();
        Detached { disk, abandoned, queue: Arc::new(Mutex::new(Some(queue))) }
    }

    async fn on_path<T: 'static, F>(&self, path: &str, operation: impl FnOnce(Mounted<C>, Arc<str>) -> F) -> T
    where
        F: Future<Output = T> + Send + 'static,
    {
        let path: Arc<str> = path.into();
        self.run(path.clone(), operation(self.disk.clone(), path).boxed()).await
    }

    async fn run<T: 'static>(&self, path: Arc<str>, operation: BoxFuture<'static, T>) -> T {
        let mut in_flight = InFlight { disk: self, path, operation: Some(operation) };
        poll_fn(|cx| {
            let mut operation = in_flight.operation.take().expect("it is not polled after its end");
            let polled = operation.poll_unpin(cx);
            if polled.is_pending() {
                in_flight.operation = Some(operation);
                self.start_background_task();
            }
            polled
        })
        .await
    }

    /// The drop of an operation cannot do this, because it may run where no task can be spawned.
    fn start_background_task(&self) {
        let queue = self.queue.lock().unwrap_or_else(PoisonError::into_inner).take_if(|_| self.disk.is_alive());
        let Some(queue) = queue else { return };
        let disk = self.disk.clone();
        madsim::task::spawn(queue.for_each_concurrent(None, move |(path, operation)| {
            disk.trace_abandoned(&path);
            operation
        }));
    }
}

impl<C: FileClass, T: 'static> Drop for InFlight<'_, C, T> {
    fn drop(&mut self) {
        if let Some(operation) = self.operation.take().filter(|_| self.disk.disk.is_alive()) {
            // The queue is closed only when the process has ended.
            let _ = self.disk.abandoned.unbounded_send((self.path.clone(), operation.map(drop).boxed()));
        }
    }
}

#[async_trait]
impl<C: FileClass> Disk for Detached<C> {
    fn space(&self) -> Option<Space> {
        self.disk.space()
    }

    async fn open(&self, path: &str, how: Open) -> io::Result<Arc<dyn File>> {
        let file = match how {
            Open::Create => self.on_path(path, |disk, path| async move { disk.open(&path, how).await }).await?,
            Open::Read | Open::Write => self.disk.open(path, how).await?,
        };
        Ok(Arc::new(DetachedFile { disk: self.clone(), file, path: path.into() }))
    }

    async fn list(&self, path: &str) -> io::Result<Vec<String>> {
        self.disk.list(path).await
    }

    async fn create_dir(&self, path: &str) -> io::Result<()> {
        self.on_path(path, |disk, path| async move { disk.create_dir(&path).await }).await
    }

    async fn sync_dir(&self, path: &str) -> io::Result<()> {
        self.on_path(path, |disk, path| async move { disk.sync_dir(&path).await }).await
    }

    async fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let from = from.to_owned();
        self.on_path(to, |disk, to| async move { disk.rename(&from, &to).await }).await
    }

    async fn remove_file(&self, path: &str) -> io::Result<()> {
        self.on_path(path, |disk, path| async move { disk.remove_file(&path).await }).await
    }

    async fn remove_dir(&self, path: &str) -> io::Result<()> {
        self.on_path(path, |disk, path| async move { disk.remove_dir(&path).await }).await
    }
}

impl<C: FileClass> DetachedFile<C> {
    async fn change<F>(&self, operation: impl FnOnce(Arc<dyn File>) -> F) -> io::Result<()>
    where
        F: Future<Output = io::Result<()>> + Send + 'static,
    {
        self.disk.run(self.path.clone(), operation(self.file.clone()).boxed()).await
    }
}

#[async_trait]
impl<C: FileClass> File for DetachedFile<C> {
    async fn read_at(&self, offset: u64, len: usize) -> io::Result<Bytes> {
        self.file.read_at(offset, len).await
    }

    async fn write_at(&self, offset: u64, bytes: Bytes) -> io::Result<()> {
        self.change(|file| async move { file.write_at(offset, bytes).await }).await
    }

    async fn len(&self) -> io::Result<u64> {
        self.file.len().await
    }

    async fn set_len(&self, len: u64) -> io::Result<()> {
        self.change(|file| async move { file.set_len(len).await }).await
    }

    async fn sync(&self) -> io::Result<()> {
        self.change(|file| async move { file.sync().await }).await
    }

    /// One operation, as on the real disk.
    async fn write_synced(&self, offset: u64, bytes: Bytes) -> io::Result<()> {
        self.change(|file| async move { file.write_synced(offset, bytes).await }).await
    }
}
