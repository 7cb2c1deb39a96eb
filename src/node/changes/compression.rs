//! Decompression of LZ4 blocks that come from a file or from another node.

/// Highest ratio that LZ4 can reach.
const RATIO_MAX: usize = 255;

/// Decompresses a block that follows its length. A false length allocates nothing.
pub(super) fn decompress(bytes: &[u8]) -> Option<Vec<u8>> {
    let (length, block) = lz4_flex::block::uncompressed_size(bytes).ok()?;
    if length > block.len().saturating_mul(RATIO_MAX) {
        return None;
    }
    lz4_flex::decompress(block, length).ok()
}
