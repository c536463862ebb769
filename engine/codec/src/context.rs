//! This module wraps the contexts of zstd. They take memory only once they are used.

use std::io::Cursor;

use ringlane_base::wire::Malformed;
use zstd::zstd_safe::{CCtx, CParameter, DCtx, DParameter, FrameFormat, compress_bound};

const LEVEL: i32 = -1;

/// Data stays as it is unless compression saves one in this many bytes.
const SAVING_DIVISOR: usize = 16;

/// The bytes before and after compression.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    pub input_bytes: u64,
    pub output_bytes: u64,
}

impl Totals {
    pub fn add(&mut self, input_bytes: usize, output_bytes: usize) {
        self.input_bytes += input_bytes as u64;
        self.output_bytes += output_bytes as u64;
    }
}

#[derive(Default)]
pub struct Compressor(Option<Box<CCtx<'static>>>);

impl Compressor {
    /// Appends a zstd frame that may refer to `history`. If that saves too little, it appends nothing and returns false.
    pub fn compress(&mut self, plain: &[u8], history: &[u8], out: &mut Vec<u8>) -> bool {
        let start = out.len();
        out.reserve(compress_bound(plain.len()));
        let mut end = Cursor::new(&mut *out);
        end.set_position(start as u64);
        let length = self.context().compress_with_prefix(&mut end, plain, as_content(history));
        let pays = length.is_ok_and(|it| it < plain.len() - plain.len() / SAVING_DIVISOR);
        if !pays {
            out.truncate(start);
        }
        pays
    }

    fn context(&mut self) -> &mut CCtx<'static> {
        self.0.get_or_insert_with(|| {
            let mut context = Box::new(CCtx::create());
            for parameter in [
                CParameter::CompressionLevel(LEVEL),
                CParameter::Format(FrameFormat::Magicless),
                CParameter::ContentSizeFlag(false),
            ] {
                context.set_parameter(parameter).expect("the parameter is valid");
            }
            context
        })
    }
}

#[derive(Default)]
pub struct Decompressor(Option<DCtx<'static>>);

impl Decompressor {
    /// Fills `plain`, which must have exactly the original length. It allocates nothing that depends on the input.
    pub fn decompress(
        &mut self,
        compressed: &[u8],
        history: &[u8],
        plain: &mut [u8],
    ) -> Result<(), Malformed> {
        let context = self.0.get_or_insert_with(|| {
            let mut context = DCtx::create();
            context
                .set_parameter(DParameter::Format(FrameFormat::Magicless))
                .expect("the parameter is valid");
            context
        });
        let length = context.decompress_using_dict(plain, compressed, as_content(history));
        if length == Ok(plain.len()) { Ok(()) } else { Err(Malformed::Meaningless) }
    }
}

/// Drops the magic number of a dictionary from the start of a history, which zstd would otherwise parse as one.
fn as_content(history: &[u8]) -> &[u8] {
    &history[usize::from(history.starts_with(&DICTIONARY_MAGIC))..]
}

pub const DICTIONARY_MAGIC: [u8; 4] = 0xEC30_A437_u32.to_le_bytes();
