//! Joins TCP connections on the loopback interface to connections of the simulated network.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;

use engine::net::{Listener, Net, Stream};
use engine::rpc::peek;
use madsim::task::spawn;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use super::when_ready;

const PIECE_BYTES: usize = 64 << 10;

/// Opens a real port whose connections lead to `peer` in `net`. It closes with the caller's machine.
pub(super) fn outbound(net: Arc<dyn Net>, peer: String) -> io::Result<SocketAddr> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    listener.set_nonblocking(true)?;
    let port = listener.local_addr()?;
    spawn(async move {
        while let Ok((real, _)) = when_ready(|| listener.accept()).await {
            let (net, peer) = (net.clone(), peer.clone());
            spawn(async move { join(real, net.connect(&peer).await?).await });
        }
    });
    Ok(port)
}

/// Leads the connections of a simulated `listener` to a real port. Never returns.
pub(super) async fn inbound(mut listener: Box<dyn Listener>, port: SocketAddr) {
    while let Ok((simulated, _)) = listener.accept().await {
        spawn(async move { join(TcpStream::connect(port)?, simulated).await });
    }
    std::future::pending().await
}

/// A connection to a real port.
pub(super) fn direct(port: SocketAddr) -> io::Result<Box<dyn Stream>> {
    let (ours, theirs) = tokio::io::duplex(PIECE_BYTES);
    spawn(join(TcpStream::connect(port)?, Box::new(theirs)));
    Ok(Box::new(ours))
}

/// Copies both ways until one end closes.
async fn join(real: TcpStream, simulated: Box<dyn Stream>) -> io::Result<()> {
    real.set_nonblocking(true)?;
    real.set_nodelay(true)?;
    // A task for each way, because madsim keeps a timer for each poll of a sleep.
    let (reader, writer) = tokio::io::split(simulated);
    let mut ways = [spawn(from_real(real.try_clone()?, writer)), spawn(to_real(reader, real))];
    let _ = futures::future::select_all(&mut ways).await;
    ways.iter().for_each(|way| way.abort());
    Ok(())
}

/// Writes each frame by itself, as a node does. Faults of messages rely on that.
async fn from_real(mut real: TcpStream, mut simulated: impl AsyncWrite + Unpin) -> io::Result<()> {
    let (mut piece, mut pending) = (vec![0; PIECE_BYTES], Vec::new());
    while let read @ 1.. = when_ready(|| real.read(&mut piece)).await? {
        pending.extend_from_slice(&piece[..read]);
        while let Some(header) = peek(&pending).filter(|header| header.len <= pending.len()) {
            simulated.write_all(&pending[..header.len]).await?;
            simulated.flush().await?;
            pending.drain(..header.len);
        }
    }
    Ok(())
}

async fn to_real(mut simulated: impl AsyncRead + Unpin, mut real: TcpStream) -> io::Result<()> {
    let mut piece = vec![0; PIECE_BYTES];
    while let read @ 1.. = simulated.read(&mut piece).await? {
        let mut written = 0;
        while written < read {
            written += when_ready(|| real.write(&piece[written..read])).await?;
        }
    }
    Ok(())
}
