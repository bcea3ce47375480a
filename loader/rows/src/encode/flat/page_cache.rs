//! Compresses equal pages of a row group once. An event time often repeats another column of times.

use bytes::Bytes;
use parquet::errors::Result;

/// The uncompressed bytes that a cache keeps.
const MAX_BYTES: usize = 4 << 20;

/// Pages with their compressed forms. All columns of a file have one codec.
#[derive(Debug, Default)]
pub(super) struct PageCache {
    pages: Vec<(Vec<u8>, Bytes)>,
    bytes: usize,
}

impl PageCache {
    pub(super) fn compressed(
        &mut self,
        body: &[u8],
        compress: impl FnOnce() -> Result<Bytes>,
    ) -> Result<Bytes> {
        if let Some((_, compressed)) = self.pages.iter().find(|(known, _)| known == body) {
            return Ok(compressed.clone());
        }
        let compressed = compress()?;
        if self.bytes + body.len() <= MAX_BYTES {
            self.bytes += body.len();
            self.pages.push((body.to_vec(), compressed.clone()));
        }
        Ok(compressed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_equal_pages_within_the_limit_are_reused() {
        let (mut cache, large) = (PageCache::default(), vec![0; MAX_BYTES]);
        let results: Vec<_> = [&b"ab"[..], b"ac", b"ab", &large, &large]
            .into_iter()
            .zip(0..)
            .map(|(body, call)| cache.compressed(body, || Ok(vec![call].into())).unwrap()[0])
            .collect();
        assert_eq!(results, [0, 1, 0, 3, 4]);
    }
}
