//! A mailbox carries messages from one lane to another. It is a bounded queue with one sender and one receiver,
//! together with a flag that shows the sender whether the receiver sleeps. It never blocks and wakes no thread itself.
//! This file imports nothing from the crate, so that `loom/` can build it alone and try every interleaving.
//!
//! ```text
//! slots:  [ . . a b c . . . ]     indices only grow; slot = index & mask
//!               ^head ^tail       head: next to take (receiver writes), tail: next free (sender writes)
//! ```
//! A slot holds a pointer to its message, so that an empty mailbox takes only 256 bytes.
//!
//! Each side caches the other's index, and reloads it only when the queue seems
//! full or empty. While there is room, they therefore touch each other's cache line once per batch.
//! This is the technique of `MCRingBuffer` (Lee, Bu and Chandranmenon, IPDPS 2010).
//!
//! A sender may publish a watermark: the `tail` that it will reach once it has pushed its pending messages. A receiver
//! that has seen any later action of the sender, even through a third party, also sees the watermark, and can wait
//! until it has taken those messages.

#[cfg(loom)]
use loom::{
    sync::Arc,
    sync::atomic::{AtomicBool, AtomicPtr, AtomicU32, Ordering, fence},
};
#[cfg(not(loom))]
use std::{
    sync::Arc,
    sync::atomic::{AtomicBool, AtomicPtr, AtomicU32, Ordering, fence},
};

use std::marker::PhantomData;

/// The most messages that a mailbox can hold.
const CAPACITY_MAX: usize = 8;

/// Gives a value two cache lines to itself, because x86 fetches lines in pairs.
#[repr(align(128))]
struct Padded<T>(T);

/// The state that both ends share. With the reference counts of its `Arc` it fills two pairs of cache lines, and each
/// end writes to only one pair.
#[repr(C)]
struct Shared<T> {
    /// Written by the receiver alone.
    head: AtomicU32,
    _after_head: [u8; 108],
    /// This and the following fields are written by the sender alone.
    tail: AtomicU32,
    /// The `tail` that the sender has announced it will reach.
    watermark: AtomicU32,
    capacity: u32,
    /// The slots from `head` to `tail` own boxed messages. The others hold stale pointers.
    slots: [AtomicPtr<T>; CAPACITY_MAX],
    _after_slots: [u8; 48],
    messages: PhantomData<Box<T>>,
}

#[cfg(not(loom))]
const _: () = assert!(size_of::<Shared<()>>() + 2 * size_of::<usize>() == 256);

// SAFETY: only one side accesses a message at a time. The sender writes slot `tail` before it publishes `tail + 1`. The
// receiver reads only slots below a `tail` that it has loaded, and releases them by publishing `head`. `Sender` and
// `Receiver` are not `Clone` and need `&mut self`, so `T: Send` is sufficient.
unsafe impl<T: Send> Sync for Shared<T> {}

impl<T> Shared<T> {
    #[inline]
    fn slot(&self, index: u32) -> &AtomicPtr<T> {
        &self.slots[index as usize % CAPACITY_MAX]
    }
}

impl<T> Drop for Shared<T> {
    fn drop(&mut self) {
        // Both ends have been dropped, so the remaining messages must be freed here.
        let tail = self.tail.load(Ordering::Relaxed);
        let mut head = self.head.load(Ordering::Relaxed);
        while head != tail {
            // SAFETY: the slots from head to tail hold messages, and no other reference is left.
            drop(unsafe { Box::from_raw(self.slot(head).load(Ordering::Relaxed)) });
            head = head.wrapping_add(1);
        }
    }
}

/// The position that a sender has announced it will reach.
#[derive(Clone, Copy, Debug)]
pub struct Watermark(u32);

impl Watermark {
    /// Returns this position advanced by `messages`.
    #[must_use]
    pub fn after(self, messages: usize) -> Self {
        Self(self.0.wrapping_add(messages as u32))
    }
}

/// The sending end of a mailbox.
pub struct Sender<T> {
    shared: Arc<Shared<T>>,
    tail: u32,
    /// A cached copy of `head`, which may lag behind it.
    head_seen: u32,
}

/// The receiving end of a mailbox.
pub struct Receiver<T> {
    shared: Arc<Shared<T>>,
    head: u32,
    /// A cached copy of `tail`, which may lag behind it.
    tail_seen: u32,
    /// `head` at the last `take_was_full`.
    head_checked: u32,
}

/// Creates an empty mailbox for at most `capacity` messages.
pub fn channel<T>(capacity: usize) -> (Sender<T>, Receiver<T>) {
    assert!((1..=CAPACITY_MAX).contains(&capacity), "the capacity is out of range");
    let shared = Arc::new(Shared {
        head: AtomicU32::new(0),
        _after_head: [0; 108],
        tail: AtomicU32::new(0),
        watermark: AtomicU32::new(0),
        capacity: capacity as u32,
        slots: std::array::from_fn(|_| AtomicPtr::new(std::ptr::null_mut())),
        _after_slots: [0; 48],
        messages: PhantomData,
    });
    let sender = Sender { shared: Arc::clone(&shared), tail: 0, head_seen: 0 };
    (sender, Receiver { shared, head: 0, tail_seen: 0, head_checked: 0 })
}

impl<T> Sender<T> {
    /// Appends a message, or returns it if the mailbox is full. After the last message of a batch, the caller must
    /// check the receiver's `SleepFlag` to decide whether to wake it.
    #[inline]
    pub fn push(&mut self, message: T) -> Result<(), T> {
        if self.tail.wrapping_sub(self.head_seen) == self.shared.capacity {
            // Acquire: the receiver has finished reading the slots below this head.
            self.head_seen = self.shared.head.load(Ordering::Acquire);
            if self.tail.wrapping_sub(self.head_seen) == self.shared.capacity {
                return Err(message);
            }
        }
        // The slot is free, and the receiver does not take it before it sees the new tail.
        self.shared.slot(self.tail).store(Box::into_raw(Box::new(message)), Ordering::Relaxed);
        self.tail = self.tail.wrapping_add(1);
        // Release: the message is visible to a thread that sees the new tail.
        self.shared.tail.store(self.tail, Ordering::Release);
        Ok(())
    }

    /// Whether `push` would succeed. A sender that finds no room after `SleepFlag::prepare_sleep` may sleep, because the
    /// receiver will learn of it from `take_was_full`.
    #[inline]
    pub fn has_room(&self) -> bool {
        let has_room = |head: u32| self.tail.wrapping_sub(head) < self.shared.capacity;
        has_room(self.head_seen) || has_room(self.shared.head.load(Ordering::Relaxed))
    }

    /// Announces that this many messages will be pushed, however long the mailbox stays full.
    pub fn watermark(&mut self, messages: usize) {
        // Release: a lane that sees any later action of this thread, even indirectly, also sees the watermark.
        self.shared.watermark.store(self.tail.wrapping_add(messages as u32), Ordering::Release);
    }
}

impl<T> Receiver<T> {
    /// Takes the oldest message.
    #[inline]
    pub fn pop(&mut self) -> Option<T> {
        if self.head == self.tail_seen {
            // Acquire: the messages below this tail are fully written.
            self.tail_seen = self.shared.tail.load(Ordering::Acquire);
            if self.head == self.tail_seen {
                return None;
            }
        }
        // SAFETY: `head` is below `tail`, so the slot holds a message, which the acquiring load has made visible. It is
        // taken only once, because `head` advances.
        let message = unsafe { Box::from_raw(self.shared.slot(self.head).load(Ordering::Relaxed)) };
        self.head = self.head.wrapping_add(1);
        // Release: the slot has been read before the sender may write it again.
        self.shared.head.store(self.head, Ordering::Release);
        Some(*message)
    }

    /// Returns the address of the next message for prefetching, or an already cached address if there is none. This is
    /// branch-free, so that the cache misses of many mailboxes overlap.
    #[inline]
    pub fn next_address(&self) -> *const u8 {
        let tail = &self.shared.tail;
        let (next, other) = (
            self.shared.slot(self.head).load(Ordering::Relaxed).cast_const(),
            std::ptr::from_ref(tail),
        );
        std::hint::select_unpredictable(
            tail.load(Ordering::Relaxed) == self.head,
            other.cast(),
            next.cast(),
        )
    }

    /// Whether a message has been taken since the last `take_was_full`.
    #[inline]
    pub fn has_freed_space(&self) -> bool {
        self.head != self.head_checked
    }

    /// Whether the sender may have found the mailbox full since the last call, and must be woken if it sleeps. Call this
    /// after taking messages and after `fence_before_waking`.
    #[inline]
    pub fn take_was_full(&mut self) -> bool {
        let before = std::mem::replace(&mut self.head_checked, self.head);
        self.shared.tail.load(Ordering::Relaxed).wrapping_sub(before) >= self.shared.capacity
    }

    /// The sender's latest watermark.
    pub fn watermark(&self) -> Watermark {
        Watermark(self.shared.watermark.load(Ordering::Acquire))
    }

    /// Whether all messages up to that watermark have been taken.
    pub fn has_taken(&self, watermark: Watermark) -> bool {
        // The indices wrap, but never differ by half of their range or more.
        self.head.wrapping_sub(watermark.0) <= u32::MAX / 2
    }

    /// Returns whether the mailbox is currently empty.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.head == self.tail_seen && self.shared.tail.load(Ordering::Acquire) == self.head
    }
}

/// Call this between pushing or taking messages and `SleepFlag::take_sleeper`. One call serves any number of mailboxes.
#[inline]
pub fn fence_before_waking() {
    fence(Ordering::SeqCst);
}

/// A flag that shows whether a lane sleeps or is about to. Each lane has one, which all its senders share.
///
/// The receiver calls `prepare_sleep`, checks its mailboxes once more, and blocks only if all are empty. The sender
/// pushes, and then calls `sender_should_wake`. Each side writes, fences, and reads the other's variable, so either the
/// receiver finds the message, or the sender sees the flag. This is Dekker's pattern: with two `SeqCst` fences, they
/// cannot both read the old values (C++20 standard, section "atomics.order").
pub struct SleepFlag {
    asleep: Padded<AtomicBool>,
}

impl Default for SleepFlag {
    fn default() -> Self {
        Self::new()
    }
}

impl SleepFlag {
    pub fn new() -> Self {
        Self { asleep: Padded(AtomicBool::new(false)) }
    }

    /// Announces that the receiver will sleep. Call this before the final check of the mailboxes.
    #[inline]
    pub fn prepare_sleep(&self) {
        // A store would suffice, because a sender's swap that read an older value is ordered before it. However, loom
        // makes swaps atomic only with respect to other swaps, and this path is not hot.
        self.asleep.0.swap(true, Ordering::Relaxed);
        fence(Ordering::SeqCst);
    }

    /// Call this when the receiver runs again, or has found a message and does not block. A sender may have decided to
    /// wake it meanwhile, so a spurious wake-up can arrive.
    #[inline]
    pub fn awake(&self) {
        self.asleep.0.store(false, Ordering::Relaxed);
    }

    /// Calls `fence_before_waking` and then `take_sleeper`, for a thread that has sent work to a single lane.
    #[inline]
    pub fn sender_should_wake(&self) -> bool {
        fence_before_waking();
        self.take_sleeper()
    }

    /// Clears the flag, and returns whether the caller must wake the lane. Call `fence_before_waking` first.
    #[inline]
    pub fn take_sleeper(&self) -> bool {
        // The lane is nearly always awake, and a plain load keeps the cache line shared.
        self.asleep.0.load(Ordering::Relaxed) && self.asleep.0.swap(false, Ordering::Relaxed)
    }
}

#[cfg(all(test, not(loom)))]
mod tests {
    use std::sync::mpsc;
    use std::time::Duration;

    use super::*;

    #[test]
    fn messages_keep_their_order_and_the_bound_holds() {
        let (mut sender, mut receiver) = channel(4);
        // The ring wraps several times, at every fill level from 0 to 4.
        let (mut pushed, mut popped) = (0, 0);
        for round in 0..50 {
            for _ in 0..round % 5 {
                assert_eq!(sender.push(pushed), Ok(()));
                pushed += 1;
            }
            if round % 5 == 4 {
                assert_eq!(sender.push(999), Err(999));
            }
            while let Some(message) = receiver.pop() {
                assert_eq!(message, popped);
                popped += 1;
            }
            assert!(receiver.is_empty());
        }
        assert_eq!(pushed, popped);
    }

    #[test]
    fn a_mailbox_of_one() {
        let (mut sender, mut receiver) = channel(1);
        assert!(receiver.is_empty());
        assert_eq!(sender.push('a'), Ok(()));
        assert_eq!(sender.push('b'), Err('b'));
        assert!(!receiver.is_empty());
        assert_eq!(receiver.pop(), Some('a'));
        assert_eq!(receiver.pop(), None);
    }

    #[test]
    fn a_watermark_is_reached_when_its_messages_are_taken() {
        let (mut sender, mut receiver) = channel(2);
        assert!(receiver.has_taken(receiver.watermark()));
        sender.watermark(3);
        let watermark = receiver.watermark();
        for number in 0..3 {
            assert!(!receiver.has_taken(watermark));
            assert_eq!(sender.push(number), Ok(()));
            assert_eq!(receiver.pop(), Some(number));
        }
        assert!(receiver.has_taken(watermark));
        // Messages beyond the watermark need not be waited for.
        assert_eq!(sender.push(3), Ok(()));
        assert!(receiver.has_taken(receiver.watermark()));
    }

    #[test]
    fn indices_may_wrap() {
        let (mut sender, mut receiver) = channel(2);
        let start = u32::MAX - 1;
        (sender.tail, sender.head_seen) = (start, start);
        (receiver.head, receiver.tail_seen) = (start, start);
        sender.shared.head.store(start, Ordering::Relaxed);
        sender.shared.tail.store(start, Ordering::Relaxed);
        for number in 0..5 {
            assert_eq!(sender.push(number), Ok(()));
            assert_eq!(sender.push(number + 100), Ok(()));
            assert_eq!(sender.push(0), Err(0));
            assert_eq!(receiver.pop(), Some(number));
            assert_eq!(receiver.pop(), Some(number + 100));
        }
        assert_eq!(sender.push(7), Ok(()));
    }

    #[test]
    fn unread_messages_are_dropped_once() {
        let counted = Arc::new(());
        let (mut sender, mut receiver) = channel(8);
        for _ in 0..6 {
            assert!(sender.push(Arc::clone(&counted)).is_ok());
        }
        drop(receiver.pop());
        assert_eq!(Arc::strong_count(&counted), 6);
        drop(sender);
        assert_eq!(Arc::strong_count(&counted), 6);
        drop(receiver);
        assert_eq!(Arc::strong_count(&counted), 1);
    }

    #[test]
    fn only_one_sender_wakes_a_sleeping_lane() {
        let doze = SleepFlag::new();
        assert!(!doze.sender_should_wake());
        doze.prepare_sleep();
        assert!(doze.sender_should_wake());
        assert!(!doze.sender_should_wake());
        doze.prepare_sleep();
        doze.awake();
        assert!(!doze.sender_should_wake());
    }

    /// Runs two senders and a receiver that sleeps whenever its mailboxes are empty, as a lane does. A channel of
    /// capacity 1 simulates the eventfd.
    #[test]
    fn a_long_run_loses_neither_message_nor_wake_up() {
        const MESSAGES: usize = 300_000;
        // This timeout far exceeds any scheduling delay. It turns a lost wake-up into a failure instead of a hang.
        const LOST: Duration = Duration::from_mins(2);
        let doze = Arc::new(SleepFlag::new());
        let (bell, ring) = mpsc::sync_channel::<()>(1);
        let mut receivers = Vec::new();
        let mut threads = Vec::new();
        for _ in 0..2 {
            let (mut sender, receiver) = channel(8);
            receivers.push((receiver, 0));
            let (doze, bell) = (Arc::clone(&doze), bell.clone());
            threads.push(std::thread::spawn(move || {
                for number in 0..MESSAGES {
                    // Boxed, so that a sanitizer sees a message that is lost or taken twice.
                    let mut message = Box::new(number);
                    while let Err(refused) = sender.push(message) {
                        message = refused;
                        std::thread::yield_now();
                    }
                    if doze.sender_should_wake() {
                        // A full channel means that a wake-up is already pending.
                        let _ = bell.try_send(());
                    }
                }
            }));
        }
        while receivers.iter().any(|(_, taken)| *taken < MESSAGES) {
            for (receiver, taken) in &mut receivers {
                while let Some(message) = receiver.pop() {
                    assert_eq!(*message, *taken);
                    *taken += 1;
                }
            }
            if receivers.iter().all(|(_, taken)| *taken == MESSAGES) {
                break;
            }
            doze.prepare_sleep();
            if receivers.iter().all(|(receiver, _)| receiver.is_empty()) {
                ring.recv_timeout(LOST).expect("a wake-up was lost");
            }
            doze.awake();
        }
        for thread in threads {
            thread.join().expect("a sender panicked");
        }
    }
}

/// These tests explore every interleaving and reordering that the memory model allows, up to loom's bounds.
#[cfg(all(test, loom))]
mod loom_tests {
    use loom::sync::{Condvar, Mutex};
    use loom::thread;

    use super::*;

    /// Simulates an eventfd: a signal stays pending until a thread waits for it.
    struct Bell {
        rung: Mutex<bool>,
        changed: Condvar,
    }

    impl Bell {
        fn ring(&self) {
            *self.rung.lock().unwrap() = true;
            self.changed.notify_one();
        }

        fn wait(&self) {
            let mut rung = self.rung.lock().unwrap();
            while !*rung {
                rung = self.changed.wait(rung).unwrap();
            }
            *rung = false;
        }
    }

    #[test]
    fn no_message_is_lost_or_torn() {
        loom::model(|| {
            let (mut sender, mut receiver) = channel(2);
            let thread = thread::spawn(move || {
                for number in 0..3 {
                    let mut message = Box::new(number);
                    while let Err(refused) = sender.push(message) {
                        message = refused;
                        thread::yield_now();
                    }
                }
            });
            for expected in 0..3 {
                let message = loop {
                    match receiver.pop() {
                        Some(message) => break message,
                        None => thread::yield_now(),
                    }
                };
                assert_eq!(*message, expected);
            }
            thread.join().unwrap();
            assert!(receiver.is_empty());
        });
    }

    #[test]
    fn a_thread_that_sees_a_later_event_finds_the_watermark() {
        loom::model(|| {
            let (mut sender, mut receiver) = channel(1);
            let answer = Arc::new(AtomicBool::new(false));
            let answered = Arc::clone(&answer);
            let thread = thread::spawn(move || {
                sender.watermark(1);
                answered.store(true, Ordering::Release);
                assert_eq!(sender.push(7), Ok(()));
            });
            let knows = answer.load(Ordering::Acquire);
            let watermark = receiver.watermark();
            let mut taken = None;
            while !receiver.has_taken(watermark) {
                taken = taken.or(receiver.pop());
                thread::yield_now();
            }
            assert!(!knows || taken == Some(7));
            thread.join().unwrap();
        });
    }

    /// If the wake-up could be lost, loom would report a deadlock.
    #[test]
    fn a_sender_that_sleeps_at_a_full_mailbox_is_woken() {
        loom::model(|| {
            let (mut sender, mut receiver) = channel(2);
            let doze = Arc::new(SleepFlag::new());
            let bell = Arc::new(Bell { rung: Mutex::new(false), changed: Condvar::new() });
            let (its_doze, its_bell) = (Arc::clone(&doze), Arc::clone(&bell));
            let thread = thread::spawn(move || {
                for number in 0..3 {
                    while sender.push(number).is_err() {
                        its_doze.prepare_sleep();
                        if !sender.has_room() {
                            its_bell.wait();
                        }
                        its_doze.awake();
                    }
                }
            });
            for _ in 0..3 {
                while receiver.pop().is_none() {
                    thread::yield_now();
                }
                fence_before_waking();
                if receiver.take_was_full() && doze.take_sleeper() {
                    bell.ring();
                }
            }
            thread.join().unwrap();
        });
    }

    #[test]
    fn unread_messages_are_dropped() {
        loom::model(|| {
            let (mut sender, mut receiver) = channel(2);
            let counted = Arc::new(());
            let inside = Arc::clone(&counted);
            let thread = thread::spawn(move || {
                assert!(sender.push(Arc::clone(&inside)).is_ok());
                assert!(sender.push(inside).is_ok());
            });
            drop(receiver.pop());
            drop(receiver);
            thread.join().unwrap();
            assert_eq!(Arc::strong_count(&counted), 1);
        });
    }

    /// The receiver blocks as a lane does. If a wake-up could be lost, loom would report a deadlock.
    fn sleeps_and_is_woken(senders: usize, messages: usize) {
        let doze = Arc::new(SleepFlag::new());
        let bell = Arc::new(Bell { rung: Mutex::new(false), changed: Condvar::new() });
        let mut receivers = Vec::new();
        let mut threads = Vec::new();
        for _ in 0..senders {
            let (mut sender, receiver) = channel(2);
            receivers.push(receiver);
            let (doze, bell) = (Arc::clone(&doze), Arc::clone(&bell));
            threads.push(thread::spawn(move || {
                for number in 0..messages {
                    assert_eq!(sender.push(number), Ok(()));
                    if doze.sender_should_wake() {
                        bell.ring();
                    }
                }
            }));
        }
        let mut taken = 0;
        loop {
            for receiver in &mut receivers {
                while receiver.pop().is_some() {
                    taken += 1;
                }
            }
            if taken == senders * messages {
                break;
            }
            doze.prepare_sleep();
            if receivers.iter().all(Receiver::is_empty) {
                bell.wait();
            }
            doze.awake();
        }
        for thread in threads {
            thread.join().unwrap();
        }
    }

    #[test]
    fn no_wake_up_is_lost_with_one_sender() {
        loom::model(|| sleeps_and_is_woken(1, 2));
    }

    #[test]
    fn no_wake_up_is_lost_with_two_senders() {
        // Three threads: all interleavings with up to three preemptions.
        let mut model = loom::model::Builder::new();
        model.preemption_bound = Some(3);
        model.check(|| sleeps_and_is_woken(2, 1));
    }
}
