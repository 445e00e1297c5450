//! A sink logs a *claim* of a key once the topic has got its value. A pass deletes only keys with a claim.
//!
//! A mark alone proves nothing: a row can come and go between two cuts, while another producer has that key.

use std::collections::BTreeSet;

use super::Leader;
use super::json::Encoder;
use crate::error::Result;
use crate::kafka::{Outgoing, Producer};
use crate::protocol::sink::Ship;
use crate::types::{Key, Sequence, Value};

impl Leader<'_> {
    /// Logs these claims, in entries that fit into a frame.
    pub(super) async fn claim(&self, claims: Vec<Key>) -> Result<()> {
        let Some(longest) = claims.iter().map(|claim| claim.0.len()).max() else { return Ok(()) };
        let count = (self.sinks.options.rpc_frame_bytes / 4) as usize / longest;
        for part in claims.chunks(count.max(1)) {
            self.log(Ship::Claim(part.to_vec())).await?;
        }
        Ok(())
    }

    /// One claimed row for each of these partitions that has any. Sent again, it fences the batches of earlier
    /// attempts.
    pub(super) async fn fences(
        &self,
        at: Sequence,
        producer: &Producer,
        mut partitions: BTreeSet<u32>,
    ) -> Result<Vec<Outgoing>> {
        let mut fences = Vec::new();
        if partitions.is_empty() {
            return Ok(fences);
        }
        let encoder = Encoder::new(&self.table.schema, self.sink);
        let mut rows = self.region.shown_rows(at, None)?;
        while !partitions.is_empty()
            && let batch = rows.next_batch().await?
            && !batch.is_empty()
        {
            let claims = self.region.claims(batch.iter().map(|shown| &shown.key[..]).collect()).await?;
            for (shown, (_, is_claimed)) in batch.iter().zip(claims) {
                let message = encoder.message(&shown.key, Some(&shown.row));
                if is_claimed && partitions.remove(&producer.partition_of(&message.key)) {
                    fences.push(message);
                }
            }
        }
        Ok(fences)
    }

    /// Upgrades a region of format 13. Each key that it has sent has a row or a mark.
    pub(super) async fn claim_all(&self) -> Result<()> {
        let at = self.region.visible();
        let (mut rows, mut marks) = (self.region.shown_rows(at, None)?, self.region.marks(at, None)?);
        while let batch = rows.next_batch().await?
            && !batch.is_empty()
        {
            self.claim_missing(batch.iter().map(|shown| &shown.key[..]).collect()).await?;
        }
        while let batch = marks.next_batch().await?
            && !batch.is_empty()
        {
            self.claim_missing(batch.iter().map(|marked| &marked.key[..]).collect()).await?;
        }
        Ok(())
    }

    async fn claim_missing(&self, keys: Vec<&[Value]>) -> Result<()> {
        let mut claims = self.region.claims(keys).await?;
        claims.retain(|(_, exists)| !exists);
        self.claim(claims.into_iter().map(|(claim, _)| claim).collect()).await
    }
}
