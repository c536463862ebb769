//! This module ends `ringlane top` when `q` is pressed. For that the terminal passes on single keys without echoing them,
//! and it gets its modes back however the program ends or is suspended.

use std::io::{self, Read};
use std::mem::MaybeUninit;
use std::sync::OnceLock;
use std::{process, thread};

use libc::{STDIN_FILENO, c_int, termios};

const SIGNALS: [c_int; 7] = [
    libc::SIGINT,
    libc::SIGTERM,
    libc::SIGHUP,
    libc::SIGQUIT,
    libc::SIGABRT,
    libc::SIGTSTP,
    libc::SIGCONT,
];

/// The terminal's modes as they were found.
static ORIGINAL: OnceLock<termios> = OnceLock::new();

/// Restores the terminal when it is dropped.
pub struct Keyboard(());

impl Keyboard {
    /// Returns None if standard input is not a terminal that this process may read.
    pub fn watch() -> Option<Self> {
        let mut modes = MaybeUninit::uninit();
        // SAFETY: the pointer is to a local, which a successful call initialises.
        let modes = unsafe {
            (libc::tcgetattr(STDIN_FILENO, modes.as_mut_ptr()) == 0).then(|| modes.assume_init())
        };
        ORIGINAL.set(modes.filter(|_| is_in_foreground())?).ok()?;
        for signal in SIGNALS {
            // SAFETY: the handler calls only functions that are safe in one.
            unsafe {
                let handler = on_signal as extern "C" fn(c_int) as libc::sighandler_t;
                if libc::signal(signal, handler) == libc::SIG_IGN {
                    libc::signal(signal, libc::SIG_IGN);
                }
            }
        }
        let keyboard = Self(());
        pass_single_keys();
        // It has a thread of its own, so that a server that does not answer cannot delay it.
        thread::Builder::new().name("keyboard".to_owned()).spawn(exit_on_key).ok()?;
        Some(keyboard)
    }
}

impl Drop for Keyboard {
    fn drop(&mut self) {
        restore();
    }
}

fn exit_on_key() {
    if io::stdin().lock().bytes().map_while(Result::ok).any(|key| key.eq_ignore_ascii_case(&b'q')) {
        // No page is drawn in part.
        let _output = io::stdout().lock();
        restore();
        process::exit(0);
    }
}

extern "C" fn on_signal(signal: c_int) {
    if signal == libc::SIGCONT {
        return pass_single_keys();
    }
    restore();
    // SAFETY: neither call touches memory, and both are safe in a signal handler.
    unsafe {
        if signal == libc::SIGTSTP {
            libc::raise(libc::SIGSTOP);
        } else {
            libc::signal(signal, libc::SIG_DFL);
            libc::raise(signal);
        }
    }
}

fn pass_single_keys() {
    set_modes(|modes| {
        modes.c_lflag &= !(libc::ICANON | libc::ECHO);
        (modes.c_cc[libc::VMIN], modes.c_cc[libc::VTIME]) = (1, 0);
    });
}

fn restore() {
    set_modes(|_| ());
}

/// Gives the terminal its original modes, with this change.
fn set_modes(change: fn(&mut termios)) {
    if let Some(mut modes) = ORIGINAL.get().copied().filter(|_| is_in_foreground()) {
        change(&mut modes);
        // SAFETY: the pointer is to a local, which the call only reads.
        unsafe { libc::tcsetattr(STDIN_FILENO, libc::TCSANOW, &raw const modes) };
    }
}

/// A job in the background is stopped if it reads the terminal or changes its modes.
fn is_in_foreground() -> bool {
    // SAFETY: neither call touches memory.
    let (owner, own) = unsafe { (libc::tcgetpgrp(STDIN_FILENO), libc::getpgrp()) };
    // Only the controlling terminal has an owner.
    owner < 0 || owner == own
}
