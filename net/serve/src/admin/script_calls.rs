//! This module answers INFO and PUBSUB for scripts, as the main port would. The script is paused while the lanes are
//! asked.

use ringlane_base::LaneId;
use ringlane_command::{Run, ServeCommand};
use ringlane_message::gather::{Gather, Kind, Recipient};
use ringlane_message::lane_message::LaneMessage;
use ringlane_message::returns::CommandOwner;
use ringlane_resp::Version;

use crate::admin::info;
use crate::lane::state::LaneState;
use crate::offload::scripts::ScriptOffload;
use crate::pubsub::commands;

impl LaneState {
    /// Returns true if the script waits for such a command, whose answer comes in a later turn.
    pub fn ask_for_script(&mut self, whose: CommandOwner, script: &mut ScriptOffload) -> bool {
        let Some(call) = script.paused.heavy().filter(|_| !script.is_answered()) else {
            return false;
        };
        let asked = match call.spec.run {
            Run::Store(_) => return false,
            Run::Serve(ServeCommand::Info) => Ok(info::question_of_script(&call.words())),
            Run::Serve(_) => commands::question_of_script(&call.words()),
        };
        let (question, finish) = match asked {
            Ok(asked) => asked,
            Err(error) => {
                script.on_answer(Err(error), 0);
                return false;
            }
        };
        let (lanes, args) =
            (self.shared.lanes(), call.args.iter().map(|arg| arg.to_vec()).collect());
        let kind = Kind::Answers {
            answers: (0..lanes).map(|_| Vec::new()).collect(),
            finish,
            args,
            searches_connections: false,
        };
        let gather = self.exchange.gathers.insert(Gather {
            to: Recipient::Script(whose),
            version: Version::Resp3,
            remaining: lanes,
            kind,
        });
        for lane @ LaneId(part) in self.shared.lanes_except(self.lane) {
            let question = Box::new(question.clone());
            self.exchange
                .mailer
                .post(lane, LaneMessage::Ask { gather, part: part.into(), question });
        }
        self.exchange.own_questions.push_back((gather, Box::new(question)));
        true
    }
}
