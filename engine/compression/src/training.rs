//! This module trains a dictionary on most of its samples, and compares it with its predecessor on the others.

use std::sync::Arc;

use ringlane_entries::CompressedSizes;

use super::dictionary::Dictionary;
use super::ratio::stored_bytes;

/// This fraction of the samples is used only for judging.
const JUDGED_PART: usize = 8;
/// A new dictionary causes a walk through all keys, so its ratio must be better by this factor.
const GAIN_MIN: f64 = 1.05;

pub type Sample = Box<[u8]>;

/// The dictionary of a class, and its ratio on the latest samples.
#[derive(Clone)]
pub struct Trained {
    pub dictionary: Arc<Dictionary>,
    pub ratio: f64,
}

pub fn train(mut samples: Vec<Sample>, previous: Option<Arc<Dictionary>>) -> Trained {
    fastrand::Rng::with_seed(0).shuffle(&mut samples);
    let (judged, learned) = samples.split_at(samples.len() / JUDGED_PART);
    let judged = if judged.is_empty() { learned } else { judged };
    let new = judge(Arc::new(Dictionary::train(learned)), judged);
    previous
        .map(|it| judge(it, judged))
        .filter(|old| new.ratio < old.ratio * GAIN_MIN)
        .unwrap_or(new)
}

fn judge(dictionary: Arc<Dictionary>, samples: &[Sample]) -> Trained {
    let (mut sizes, mut block) = (CompressedSizes::default(), Vec::new());
    for sample in samples {
        dictionary.compress(sample, &mut block);
        sizes.add(sample.len(), stored_bytes(sample.len(), block.len()));
    }
    Trained { dictionary, ratio: sizes.ratio() }
}
