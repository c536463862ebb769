//! This module chooses the keys that a woken command uses. On one thread it would have run right after the first write,
//! so it ignores the keys that were written later.

use ringlane_command::Args;
use ringlane_command::blocking::without_keys;
use ringlane_message::exec_options::Slices;
use ringlane_message::parcel::Parcel;
use ringlane_message::waits::ReadyKey;

pub enum Choice {
    /// No key has anything for the command, or an older command comes first.
    Wait,
    /// The command runs, with other arguments if it has to ignore some keys.
    Run(Option<Box<Parcel>>),
}

pub fn choose(command: &Parcel, mut ready: Vec<ReadyKey>) -> Choice {
    ready.sort_unstable_by_key(|key| key.position);
    let moments = ready.iter().map(|key| key.written);
    let Some(earliest) = moments.reduce(|one, two| if two.is_before(&one) { two } else { one })
    else {
        return Choice::Wait;
    };
    let later = ready.extract_if(.., |key| earliest.is_before(&key.written));
    let ignored: Vec<usize> = later.map(|key| key.position).collect();
    if ready.iter().any(|key| key.has_older_taker) {
        return Choice::Wait;
    }
    Choice::Run((!ignored.is_empty()).then(|| {
        let (mut request, mut words) = (command.requests[0], Slices::new());
        command.slices(&request, &mut words);
        let words = without_keys(request.spec, Args::new(&words, &[]), &ignored, ready[0].position);
        request.routed = None; // The first key may be another now.
        let mut narrowed = Parcel::of_one(request, Args::new(&words, &command.blobs));
        narrowed.required_acks = command.required_acks;
        narrowed
    }))
}
