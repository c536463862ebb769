//! This file follows which classes are over their shares of memory. Lanes and nodes name classes by their positions, so what
//! they report just after a change of classes may be about others.

use ringlane_base::Millis;
use ringlane_store::{ClassSet, Classes};

/// A report that may be about an earlier class is ignored until it is withdrawn, or for this long.
const DOUBT_MS_MAX: u64 = 1000;

#[derive(Default)]
pub struct Shares {
    classes: Classes,
    on_this_node: ClassSet,
    doubted: ClassSet,
    doubt_end: Millis,
}

impl Shares {
    /// Sets the classes that are over their shares on this node. Returns whether they have changed.
    pub fn set_own(&mut self, over: ClassSet) -> bool {
        std::mem::replace(&mut self.on_this_node, over) != over
    }

    /// Returns the classes that are over their shares here, or on a node that has `reported` so.
    pub fn over(&mut self, classes: &Classes, reported: ClassSet, now: Millis) -> ClassSet {
        let over = self.on_this_node.0 | reported.0;
        if self.classes != *classes {
            self.doubted.0 |=
                classes.select(|index, class| self.classes.all().get(index) != Some(class)).0;
            (self.classes, self.doubt_end) = (classes.clone(), now.plus(DOUBT_MS_MAX));
        }
        self.doubted.0 &= if now < self.doubt_end { over } else { 0 };
        ClassSet(over & !self.doubted.0)
    }
}

#[cfg(test)]
mod tests {
    use ringlane_store::Class;

    use super::*;

    #[test]
    fn a_class_does_not_inherit_the_report_about_its_predecessor() {
        let [a, b] = ["a", "b"]
            .map(|name| Classes::default().with(Class::parse(&[name, name]).unwrap()).unwrap());
        let mut shares = Shares::default();
        for (classes, reported, ms, over) in
            [(&a, 0, 0, 0), (&a, 1, 1, 1), (&b, 1, 2, 0), (&b, 1, 1001, 0), (&b, 1, 1002, 1)]
        {
            assert_eq!(
                shares.over(classes, ClassSet(reported), Millis(ms)),
                ClassSet(over),
                "at {ms} ms"
            );
        }
    }
}
