//! Holds the items of a plan file as compressed text.
//!
//! Reading the file again could yield other actions than the approved ones, and a full disk has no room for a copy.

const BLOCK_BYTES: usize = 256 * 1024;

#[derive(Default)]
pub(super) struct PackedItems {
    blocks: Vec<Box<[u8]>>,
    /// The lines after the last block.
    rest: String,
}

impl PackedItems {
    pub(super) fn push(&mut self, json: &str) {
        // In JSON, a line break can only be white space.
        self.rest.extend(json.split('\n').chain(["\n"]));
        if self.rest.len() >= BLOCK_BYTES {
            self.blocks.push(lz4_flex::compress_prepend_size(self.rest.as_bytes()).as_slice().into());
            self.rest.clear();
        }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = String> {
        let blocks = self.blocks.iter().map(|block| {
            let text = lz4_flex::decompress_size_prepended(block).ok().and_then(|bytes| String::from_utf8(bytes).ok());
            text.expect("`push` compressed this text")
        });
        blocks.chain([self.rest.clone()]).flat_map(|text| Vec::from_iter(text.lines().map(str::to_owned)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn items_keep_their_order_across_blocks() {
        let (mut packed, padding) = (PackedItems::default(), "ä".repeat(1000));
        (0..300).for_each(|number| packed.push(&format!("[\n{number},\"{padding}\"]")));
        assert!(packed.blocks.len() > 1 && !packed.rest.is_empty());
        assert!(packed.iter().eq((0..300).map(|number| format!("[{number},\"{padding}\"]"))));
    }
}
