//! This module lets a thread lend its state to other threads while it waits. It imports nothing of this crate, so that
//! `loom/` can build it.
//!
//! A borrower never waits, so loans cannot deadlock. The owner withdraws its offer before it waits for a borrower, so
//! it waits for at most one.

use std::any::Any;
use std::ops::{Deref, DerefMut};
use std::ptr::{self, NonNull};
#[cfg(not(loom))]
use std::sync::{Mutex, MutexGuard, atomic::AtomicPtr, atomic::Ordering};

#[cfg(loom)]
use loom::sync::{Mutex, MutexGuard, atomic::AtomicPtr, atomic::Ordering};

/// A value that may be lent.
pub type Lent = dyn Any + Send;

/// A cell through which one thread lends its state to others.
#[derive(Default)]
#[repr(align(128))]
pub struct Loan {
    /// A pointer into the stack frame of `lend` while that runs, and otherwise null.
    offer: AtomicPtr<NonNull<Lent>>,
    borrower: Mutex<()>,
}

impl Loan {
    /// Offers `value` while `wait` runs, and returns when nobody uses it any more.
    ///
    /// # Safety
    /// Only one thread calls this, and not within `wait`.
    #[inline]
    pub unsafe fn lend<R>(&self, value: &mut Lent, wait: impl FnOnce() -> R) -> R {
        let mut value = NonNull::from(value);
        self.offer.store(&raw mut value, Ordering::Release);
        let _withdrawal = Withdrawal(self);
        wait()
    }

    /// Returns None if the value is not on offer, or another thread has it.
    #[inline]
    pub fn try_borrow(&self) -> Option<Borrowed<'_, Lent>> {
        NonNull::new(self.offer.load(Ordering::Relaxed))?;
        let lock = self.borrower.try_lock().ok()?;
        let offer = NonNull::new(self.offer.load(Ordering::Acquire))?;
        // SAFETY: the offer is valid while this thread holds the lock, because `lend` withdraws the offer and then
        // acquires the lock before it returns.
        Some(Borrowed { value: unsafe { offer.read() }, lock })
    }
}

/// Ends a loan, even if the wait panics.
struct Withdrawal<'a>(&'a Loan);

impl Drop for Withdrawal<'_> {
    #[inline]
    fn drop(&mut self) {
        self.0.offer.store(ptr::null_mut(), Ordering::Relaxed);
        drop(self.0.borrower.lock());
    }
}

/// Exclusive access to a lent value, or to a part of it.
pub struct Borrowed<'a, T: ?Sized> {
    value: NonNull<T>,
    lock: MutexGuard<'a, ()>,
}

impl<'a, T: ?Sized> Borrowed<'a, T> {
    /// Narrows the borrow to a part of the value. Ends the borrow if `part` returns `None`.
    #[inline]
    pub fn filter_map<U>(mut self, part: fn(&mut T) -> Option<&mut U>) -> Option<Borrowed<'a, U>> {
        Some(Borrowed { value: NonNull::from(part(&mut self)?), lock: self.lock })
    }
}

impl<T: ?Sized> Deref for Borrowed<'_, T> {
    type Target = T;

    #[inline]
    fn deref(&self) -> &T {
        // SAFETY: the lock keeps the owner and all other borrowers out.
        unsafe { self.value.as_ref() }
    }
}

impl<T: ?Sized> DerefMut for Borrowed<'_, T> {
    #[inline]
    fn deref_mut(&mut self) -> &mut T {
        // SAFETY: the lock excludes the owner and all other borrowers.
        unsafe { self.value.as_mut() }
    }
}

#[cfg(all(test, loom))]
mod loom_tests {
    use loom::cell::UnsafeCell;
    use loom::sync::Arc;
    use loom::sync::atomic::AtomicUsize;
    use loom::thread;

    use super::*;
    use crate::mailbox::SleepFlag;

    /// The number of messages that have been read. loom reports any concurrent access.
    type Lane = UnsafeCell<usize>;

    #[derive(Default)]
    struct Line {
        loan: Loan,
        doze: SleepFlag,
        posted: AtomicUsize,
    }

    fn read_messages(lane: &Lane, line: &Line) -> usize {
        let posted = line.posted.load(Ordering::Acquire);
        // SAFETY: loom checks that the access is exclusive.
        lane.with_mut(|read| unsafe { *read = posted });
        posted
    }

    /// Posts a message, and runs the lane's turn if it sleeps. Returns whether it has to be woken.
    fn send(line: &Line, checks_again: bool) -> bool {
        line.posted.fetch_add(1, Ordering::Release);
        if !line.doze.sender_should_wake() {
            return false;
        }
        let Some(lane) = line.loan.try_borrow() else { return true };
        let read = read_messages(lane.downcast_ref().unwrap(), line);
        line.doze.prepare_sleep();
        checks_again && line.posted.load(Ordering::Acquire) > read
    }

    fn send_twice(checks_again: bool) {
        loom::model(move || {
            let (line, mut lane) = (Arc::new(Line::default()), Lane::new(0));
            line.doze.prepare_sleep();
            let other = Arc::clone(&line);
            let other = thread::spawn(move || send(&other, checks_again));
            let wait = || send(&line, checks_again) | other.join().unwrap();
            // SAFETY: only this thread lends.
            let is_woken = unsafe { line.loan.lend(&mut lane, wait) };
            assert!(is_woken || lane.into_inner() == 2, "a message is left");
        });
    }

    #[test]
    fn each_message_gets_a_turn_or_a_wake_up() {
        send_twice(true);
    }

    #[test]
    #[should_panic(expected = "a message is left")]
    fn a_guest_must_check_again_before_it_leaves() {
        send_twice(false);
    }

    #[test]
    fn an_owner_that_wakes_up_waits_for_its_guest() {
        loom::model(|| {
            let (line, mut lane) = (Arc::new(Line::default()), Lane::new(0));
            let other = Arc::clone(&line);
            let guest = thread::spawn(move || send(&other, true));
            for _ in 0..2 {
                line.doze.prepare_sleep();
                // SAFETY: only this thread lends.
                unsafe { line.loan.lend(&mut lane, thread::yield_now) };
                line.doze.awake();
                read_messages(&lane, &line);
            }
            guest.join().unwrap();
        });
    }
}
