//! Interner for common short texts, so that a million connections from `ios` share one copy of the
//! text.

use std::collections::BTreeMap;
use std::sync::Arc;

/// Maximum number of interned texts: a code is one byte, and one value means "no code". Later texts
/// are stored in full, which only takes more memory.
const TEXTS_MAX: usize = u8::MAX as usize;

/// Maximum length of an interned text. Longer texts name single devices and not kinds of devices.
const TEXT_BYTES_MAX: usize = 16;

/// Interned texts. They are never removed, and are no part of the state: no answer depends on them.
#[derive(Debug, Clone, Default)]
pub(super) struct Interner {
    known: Arc<InternedTexts>,
}

#[derive(Debug, Clone, Default)]
struct InternedTexts {
    texts: Vec<Arc<str>>,
    codes: BTreeMap<Arc<str>, u8>,
}

impl Interner {
    /// Code of a text, below 255; `None` if the text is not interned.
    pub(super) fn code(&mut self, text: &str) -> Option<u8> {
        if text.len() > TEXT_BYTES_MAX {
            return None;
        }
        if let Some(code) = self.known.codes.get(text) {
            return Some(*code);
        }
        if self.known.texts.len() == TEXTS_MAX {
            return None;
        }

        let known = Arc::make_mut(&mut self.known);
        let code = known.texts.len() as u8;
        let text = Arc::from(text);
        known.texts.push(Arc::clone(&text));
        known.codes.insert(text, code);
        Some(code)
    }

    /// Text of an assigned code.
    pub(super) fn text(&self, code: u8) -> &Arc<str> {
        &self.known.texts[usize::from(code)]
    }

    /// Returns an equal text, shared if it is interned.
    pub(super) fn share(&mut self, text: &Arc<str>) -> Arc<str> {
        let code = self.code(text);
        Arc::clone(code.map_or(text, |code| self.text(code)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn common_texts_are_shared_and_memory_is_bounded() {
        let mut interner = Interner::default();
        let first = interner.share(&"ios".into());
        assert!(Arc::ptr_eq(&first, &interner.share(&"ios".into())));
        for n in 0..10 * TEXTS_MAX {
            let text: Arc<str> = format!("{n}").into();
            assert_eq!(interner.share(&text), text);
            if let Some(code) = interner.code(&text) {
                assert_eq!(*interner.text(code), text);
                assert!(code < u8::MAX);
            }
        }
        assert_eq!(interner.code("a device with a name of its own"), None);
        assert_eq!(
            (interner.known.texts.len(), interner.known.codes.len()),
            (TEXTS_MAX, TEXTS_MAX)
        );
        assert!(Arc::ptr_eq(&first, interner.text(0)));
    }
}
