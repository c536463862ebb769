//! These flags record why a connection waits, and which of its lane's lists it is in.

use bitflags::bitflags;

bitflags! {
    /// Reasons why a connection's next commands are not executed, or its next bytes not read.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
    pub struct WaitsFor: u16 {
        /// A command is under way that later ones of this connection must wait for.
        const COMMAND = 1;
        /// Its next command waits at the gate for a primary, or all its input is relayed to one.
        const PRIMARY = 1 << 8;
        /// That command runs on a helper thread. Commands that CLIENT PAUSE has held back wait for
        /// it, too.
        const HELPER = 1 << 1;
        /// CLIENT PAUSE holds back a command of the connection.
        const PAUSE = 1 << 2;
        /// Much input or output is pending.
        const ROOM = 1 << 3;
        /// A large command has come in part, and other connections go on before the rest is read: see `intake`.
        const TURN = 1 << 4;
        /// Bytes of the connection wait, and no more are read, until the lane has memory credit again.
        const MEMORY = 1 << 5;
        /// Other lanes owe it replies, and its next command may overtake what they still have to run.
        const ANSWERS = 1 << 6;
        /// Its next command is a read that waits for a replica to be fresh enough.
        const REPLICA = 1 << 7;
        /// Its next command is a write that waits for the disk to catch up.
        const DISK = 1 << 9;
    }
}

bitflags! {
    /// Lists of the lane that a connection stands in.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
    pub struct Lists: u8 {
        /// Connections with input to parse.
        const READY = 1;
        /// Connections whose input is in the batch that is being planned or executed.
        const BATCH = 1 << 1;
        /// Connections with output to send.
        const DIRTY = 1 << 2;
        /// Connections whose output waits for other lanes' replies.
        const WITHHELD = 1 << 3;
    }
}
