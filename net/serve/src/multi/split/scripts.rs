//! A transaction may send a script's text once, and name it by its digest afterwards, as ioredis does. Once it is split,
//! a part with the digest can reach its node before the script does. This file gives such a part the text instead.

use std::collections::BTreeMap;

use ringlane_command::{renames, table};
use ringlane_message::parcel::{Parcel, Request};
use ringlane_script::sha1_hex;

/// The scripts that a transaction has sent so far: for each digest, the request and the index of its argument.
#[derive(Default)]
pub struct NewScripts(BTreeMap<Vec<u8>, (Request, usize)>);

impl NewScripts {
    /// Copies a scripting command of the transaction to its part.
    pub fn copy(&mut self, commands: &Parcel, request: Request, part: &mut Parcel) {
        let mut note = |index| {
            self.0.insert(sha1_hex(commands.argument(&request, index)).to_vec(), (request, index));
            None
        };
        let with_text = match request.spec.name {
            "eval" | "eval_ro" => note(0),
            "script|load" => note(1),
            "evalsha" => table::find(b"eval"),
            "evalsha_ro" => table::find(b"eval_ro"),
            _ => None,
        };
        let known = with_text.filter(|it| renames::is_enabled(it)).and_then(|spec| {
            Some((spec, self.0.get(&commands.argument(&request, 0).to_ascii_lowercase())?))
        });
        let Some((spec, (earlier, index))) = known else {
            return commands.copy_to(part, request, 0..request.arguments());
        };
        let mut arguments = vec![commands.argument(earlier, *index)];
        arguments.extend((1..request.arguments()).map(|it| commands.argument(&request, it)));
        let mut request = request;
        request.spec = spec;
        part.push(request.named(spec.name.as_bytes()), &arguments, &commands.blobs);
    }
}
