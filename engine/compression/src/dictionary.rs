//! This module wraps zstd. Blocks have no frame, which saves 14 bytes for each value. The safe bindings cannot begin a
//! block with a prepared dictionary, so the C functions are called directly, on memory that is allocated here.

use std::cell::RefCell;
use std::ffi::c_void;
use std::ptr::NonNull;

use zstd::zstd_safe::zstd_sys::{
    self as sys, ZSTD_dictContentType_e as ContentType,
    ZSTD_dictLoadMethod_e::ZSTD_dlm_byRef as BY_REFERENCE,
};

const DICTIONARY_BYTES_MAX: usize = 32 << 10;
/// Training ignores a part of a long sample, and needs several samples, so values are cut into pieces of this length.
const PIECE_BYTES: usize = 4 << 10;
/// zstd needs this much room beyond its output to work with whole words.
pub const SLACK_BYTES: usize = 64;

/// Level 1, with a window that covers the dictionary and the longest block.
const PARAMETERS: sys::ZSTD_compressionParameters = sys::ZSTD_compressionParameters {
    windowLog: 17,
    chainLog: 12,
    hashLog: 13,
    searchLog: 1,
    minMatch: 6,
    targetLength: 0,
    strategy: sys::ZSTD_strategy::ZSTD_fast,
};
const NO_FRAME: sys::ZSTD_frameParameters =
    sys::ZSTD_frameParameters { contentSizeFlag: 0, checksumFlag: 0, noDictIDFlag: 1 };

thread_local! {
    static COMPRESSOR: RefCell<Option<Object<sys::ZSTD_CCtx>>> = const { RefCell::new(None) };
    static DECOMPRESSOR: RefCell<Option<Object<sys::ZSTD_DCtx>>> = const { RefCell::new(None) };
}

/// Frees the contexts of this thread, which take 600 kB. The next block creates them again.
pub fn drop_contexts() {
    COMPRESSOR.set(None);
    DECOMPRESSOR.set(None);
}

#[cold]
fn new_compressor() -> Object<sys::ZSTD_CCtx> {
    // SAFETY: the memory has the size that zstd asks for.
    let context = unsafe {
        let bytes = sys::ZSTD_estimateCCtxSize_usingCParams(PARAMETERS);
        Object::new(bytes, |memory, bytes| sys::ZSTD_initStaticCCtx(memory, bytes))
    };
    context.expect("it has enough memory")
}

#[cold]
fn new_decompressor() -> Object<sys::ZSTD_DCtx> {
    // SAFETY: the memory has the size that zstd asks for.
    let context = unsafe {
        let bytes = sys::ZSTD_estimateDCtxSize();
        Object::new(bytes, |memory, bytes| sys::ZSTD_initStaticDCtx(memory, bytes))
    };
    context.expect("it has enough memory")
}

/// An object of zstd in the spare capacity of a vector. It owns nothing else.
struct Object<T> {
    pointer: NonNull<T>,
    memory: Vec<u64>,
}

impl<T> Object<T> {
    fn new(bytes: usize, create: impl FnOnce(*mut c_void, usize) -> *const T) -> Option<Self> {
        let mut memory = Vec::<u64>::with_capacity(bytes.div_ceil(size_of::<u64>()));
        Some(Self {
            pointer: NonNull::new(create(memory.as_mut_ptr().cast(), bytes).cast_mut())?,
            memory,
        })
    }

    fn bytes(&self) -> usize {
        self.memory.capacity() * size_of::<u64>()
    }
}

/// A dictionary that is prepared for both directions.
pub struct Dictionary {
    for_compression: Object<sys::ZSTD_CDict>,
    for_decompression: Object<sys::ZSTD_DDict>,
    /// Both objects point into it.
    content: Vec<u8>,
}

// SAFETY: it owns all that its pointers refer to.
unsafe impl Send for Dictionary {}
// SAFETY: zstd only reads a prepared dictionary.
unsafe impl Sync for Dictionary {}

impl Dictionary {
    /// Trains a dictionary, which takes up to some tens of milliseconds. Samples that are too few for that become the
    /// dictionary themselves.
    pub fn train(samples: &[Box<[u8]>]) -> Self {
        let all = samples.concat();
        let lengths: Vec<usize> =
            samples.iter().flat_map(|it| it.chunks(PIECE_BYTES)).map(<[u8]>::len).collect();
        // If the dictionary held most of the samples, its statistics would suit no other value.
        let mut content = vec![0; DICTIONARY_BYTES_MAX.min(all.len() / 8)];
        // SAFETY: the parameters are numbers, for which 0 selects the default. The lengths add up to that of `all`.
        let length = checked(unsafe {
            let mut parameters =
                sys::ZDICT_fastCover_params_t { k: 400, d: 8, f: 16, ..std::mem::zeroed() };
            parameters.zParams.compressionLevel = 1;
            sys::ZDICT_trainFromBuffer_fastCover(
                content.as_mut_ptr().cast(),
                content.len(),
                all.as_ptr().cast(),
                lengths.as_ptr(),
                lengths.len() as u32,
                parameters,
            )
        });
        length
            .and_then(|length| {
                Self::prepare(content[..length].to_vec(), ContentType::ZSTD_dct_fullDict)
            })
            .unwrap_or_else(|| Self::of_text(&all))
    }

    /// A dictionary that consists of the beginning of a text.
    pub fn of_text(text: &[u8]) -> Self {
        let content = text[..text.len().min(DICTIONARY_BYTES_MAX)].to_vec();
        Self::prepare(content, ContentType::ZSTD_dct_rawContent)
            .expect("any bytes are valid content")
    }

    fn prepare(content: Vec<u8>, kind: ContentType) -> Option<Self> {
        let (start, length) = (content.as_ptr().cast(), content.len());
        // SAFETY: each object gets the memory that zstd asks for, and the content lives as long as they do.
        unsafe {
            let for_compression = Object::new(
                sys::ZSTD_estimateCDictSize_advanced(length, PARAMETERS, BY_REFERENCE),
                |memory, bytes| {
                    sys::ZSTD_initStaticCDict(
                        memory,
                        bytes,
                        start,
                        length,
                        BY_REFERENCE,
                        kind,
                        PARAMETERS,
                    )
                },
            )?;
            let for_decompression =
                Object::new(sys::ZSTD_estimateDDictSize(length, BY_REFERENCE), |memory, bytes| {
                    sys::ZSTD_initStaticDDict(memory, bytes, start, length, BY_REFERENCE, kind)
                })?;
            Some(Self { for_compression, for_decompression, content })
        }
    }

    /// The memory that it takes.
    pub fn bytes(&self) -> usize {
        self.content.capacity() + self.for_compression.bytes() + self.for_decompression.bytes()
    }

    /// Replaces `block` by the compressed form of a text of at most 64 KiB. That may be 4 bytes longer than the text.
    pub fn compress(&self, text: &[u8], block: &mut Vec<u8>) {
        block.clear();
        block.reserve_exact(text.len() + SLACK_BYTES);
        // SAFETY: the context is borrowed exclusively, and forgets its previous input when it begins. zstd writes within
        // the capacity, and returns how many bytes it has written.
        COMPRESSOR.with_borrow_mut(|context| unsafe {
            let context = context.get_or_insert_with(new_compressor).pointer.as_ptr();
            let dictionary = self.for_compression.pointer.as_ptr();
            let begun = checked(sys::ZSTD_compressBegin_usingCDict_advanced(
                context,
                dictionary,
                NO_FRAME,
                text.len() as u64,
            ));
            let length = begun.and_then(|_| {
                checked(sys::ZSTD_compressBlock(
                    context,
                    block.as_mut_ptr().cast(),
                    block.capacity(),
                    text.as_ptr().cast(),
                    text.len(),
                ))
            });
            block.set_len(length.unwrap_or(0));
        });
        if block.is_empty() {
            // zstd writes nothing if it gains nothing. This block has raw literals with a 20-bit length, and no sequences.
            block.extend_from_slice(&(text.len() << 4 | 0b1100).to_le_bytes()[..3]);
            block.extend_from_slice(text);
            block.push(0);
        }
    }

    /// Appends the content of a block to `text`, or nothing if the block is invalid or exceeds the spare capacity.
    #[inline]
    pub fn decompress(&self, block: &[u8], text: &mut Vec<u8>) {
        // SAFETY: as in `compress`.
        DECOMPRESSOR.with_borrow_mut(|context| unsafe {
            let context = context.get_or_insert_with(new_decompressor).pointer.as_ptr();
            let begun = checked(sys::ZSTD_decompressBegin_usingDDict(
                context,
                self.for_decompression.pointer.as_ptr(),
            ));
            let length = begun.and_then(|_| {
                let spare = text.spare_capacity_mut();
                checked(sys::ZSTD_decompressBlock(
                    context,
                    spare.as_mut_ptr().cast(),
                    spare.len(),
                    block.as_ptr().cast(),
                    block.len(),
                ))
            });
            text.set_len(text.len() + length.unwrap_or(0));
        });
    }
}

#[inline]
fn checked(result: usize) -> Option<usize> {
    // SAFETY: it only compares a number.
    (unsafe { sys::ZSTD_isError(result) } == 0).then_some(result)
}
