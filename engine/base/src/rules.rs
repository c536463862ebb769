//! Declares planted rules, which show that a simulation can find the faults that it is meant to find.
//!
//! The code calls `holds` wherever it enforces a rule on which a guarantee depends. In a server that is the constant
//! `true`, and costs nothing. A simulation leaves out one rule at a time, and must then detect a violation.

/// Defines the enum `Rule` and the functions `holds`, `leave_out` and `left_out` in the calling module.
///
/// ```text
/// planted_rules! {
///     can_be_left_out_if(any(test, feature = "planted"));
///     pub enum Rule { InNoGroup, }
///     pub const OF_READS = [ConfirmReads, KeepOrder,];
/// }
/// ```
///
/// The condition is a `cfg` of the calling crate. Without it, only `Rule` and `holds` exist. If the simulation is in another
/// crate, the condition names a feature that only the simulation enables. Each group adds its rules to the enum, and lists
/// them in an associated constant.
#[macro_export]
macro_rules! planted_rules {
    (
        can_be_left_out_if($condition:meta);
        pub enum Rule { $($(#[$attribute:meta])* $rule:ident,)* }
        $(
            $(#[$group_attribute:meta])*
            pub const $group:ident = [$($(#[$member_attribute:meta])* $member:ident,)+];
        )*
    ) => {
        /// A planted rule. Its reason is explained where it is enforced.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Rule {
            $($(#[$attribute])* $rule,)*
            $($($(#[$member_attribute])* $member,)+)*
        }

        #[cfg($condition)]
        impl Rule {
            $(
                $(#[$group_attribute])*
                pub const $group: [Self; [$(Rule::$member),+].len()] = [$(Self::$member),+];
            )*
        }

        /// Whether the rule is enforced, which it always is in a server.
        #[cfg(not($condition))]
        #[inline(always)]
        pub const fn holds(_: Rule) -> bool {
            true
        }

        #[cfg($condition)]
        thread_local! {
            static LEFT_OUT: ::std::cell::Cell<Option<Rule>> = const { ::std::cell::Cell::new(None) };
        }

        /// Whether the rule is enforced on this thread.
        #[cfg($condition)]
        #[inline]
        pub fn holds(rule: Rule) -> bool {
            left_out() != Some(rule)
        }

        /// Leaves out a rule on this thread, or none.
        #[cfg($condition)]
        pub fn leave_out(rule: Option<Rule>) {
            LEFT_OUT.set(rule);
        }

        /// The rule that is left out on this thread.
        #[cfg($condition)]
        #[inline]
        pub fn left_out() -> Option<Rule> {
            LEFT_OUT.get()
        }
    };
}
