//! Derives Sentinel's events from the difference between two views. There is no queue of events: each subscriber keeps
//! the view that it was last told of, so a slow one gets only the net change.
//!
//! ```text
//! failover:  +sdown ─▶ +odown ─▶ +slave-reconf-done ─▶ -odown ─▶ +switch-master ─▶ +slave
//! handover:                      +slave-reconf-done ───────────▶ +switch-master ─▶ +slave
//! ```

use std::collections::BTreeSet;

use super::view::{Instance, Place, Primary, View};

pub struct Event {
    pub channel: &'static str,
    pub text: String,
}

/// The events that take a subscriber from one view to the next, for one name of the primary.
pub fn between(old: &View, new: &View, name: &str) -> Vec<Event> {
    let Some(primary) = &new.primary else { return Vec::new() };
    let mut events = Events { old, new, name, primary, list: Vec::new() };
    events.of_sentinels();
    match &old.primary {
        Some(before) if before.instance.place == primary.instance.place => {
            events.of_primary(before, is_down(new), primary.deposed_at.is_some());
            events.of_replicas();
            events.of_peers();
        }
        Some(before) => events.of_new_primary(before),
        // A client that was given no primary may still use an earlier one.
        None => {
            events.switch_from(&primary.instance.place);
            events.of_replicas();
        }
    }
    events.list
}

fn is_down(view: &View) -> bool {
    view.named().is_none_or(|it| !it.instance.is_up())
}

struct Events<'a> {
    old: &'a View,
    new: &'a View,
    name: &'a str,
    /// That of the new view.
    primary: &'a Primary,
    list: Vec<Event>,
}

impl Events<'_> {
    fn of_sentinels(&mut self) {
        let primary = &self.old.primary.as_ref().unwrap_or(self.primary).instance.place;
        for (place, it) in &self.new.sentinels {
            let text = format!("sentinel {} {place} @ {} {primary}", it.id, self.name);
            self.of_instance("+sentinel", self.old.sentinels.get(place), it, text);
        }
    }

    /// Takes the primary of the old view to this state.
    fn of_primary(&mut self, before: &Primary, is_down_now: bool, is_deposed: bool) {
        let text = self.primary_text(before);
        let was = (is_down(self.old), before.deposed_at.is_some());
        if is_down_now && !was.0 {
            self.push("+sdown", text.clone());
        }
        if is_deposed && !was.1 {
            let quorum = self.new.quorum();
            self.push("+odown", format!("{text} #quorum {quorum}/{quorum}"));
        }
        if !is_down_now && was.0 {
            self.push("-sdown", text.clone());
        }
        if !is_deposed && was.1 {
            self.push("-odown", text);
        }
    }

    fn of_new_primary(&mut self, before: &Primary) {
        let (from, to) = (&before.instance.place, &self.primary.instance.place);
        let has_failed = self.primary.follows_failure || before.deposed_at.is_some();
        if has_failed {
            self.of_primary(before, true, true);
        }
        for (place, _) in self.new.replicas.iter().filter(|(at, it)| it.is_linked && *at != from) {
            self.push("+slave-reconf-done", self.replica_text(place, from));
        }
        if has_failed {
            self.push("-odown", self.primary_text(before));
        }
        self.switch_from(from);
        // node-redis does not hear `+switch-master`, so the old primary is announced even if no replica is listed.
        for place in self.new.replicas.keys().chain([from]).collect::<BTreeSet<_>>() {
            self.push("+slave", self.replica_text(place, to));
        }
        for (place, _) in self.new.replicas.iter().filter(|(_, it)| !it.instance.is_up()) {
            self.push("+sdown", self.replica_text(place, to));
        }
    }

    fn of_replicas(&mut self) {
        let primary = &self.primary.instance.place;
        for (place, it) in &self.new.replicas {
            let before = self.old.replicas.get(place).map(|it| &it.instance);
            self.of_instance("+slave", before, &it.instance, self.replica_text(place, primary));
        }
        for (place, it) in &self.old.replicas {
            if it.instance.is_up() && !self.new.replicas.contains_key(place) {
                self.push("+sdown", self.replica_text(place, primary));
            }
        }
    }

    /// In `spread`, calls the clients of a node that is gone to this one. Most clients listen to one Sentinel port and
    /// use its node already, so they stay where they are. Jedis listens to all, and follows each event.
    fn of_peers(&mut self) {
        let is_gone = |place| self.new.peers.get(place).is_none_or(|it| !it.is_up());
        // A node without a lease calls nobody, and makes up for that afterwards.
        let is_worth_reporting = |it: &Instance| it.is_up() || is_down(self.old);
        let gone =
            self.old.peers.iter().find(|(place, it)| is_worth_reporting(it) && is_gone(*place));
        if let Some((place, _)) = gone.filter(|_| !is_down(self.new)) {
            self.switch_from(place);
        }
    }

    /// `added` is the channel for an instance that the old view lacks.
    fn of_instance(
        &mut self,
        added: &'static str,
        before: Option<&Instance>,
        now: &Instance,
        text: String,
    ) {
        if before.is_none() {
            self.push(added, text.clone());
        }
        if before.is_none_or(Instance::is_up) != now.is_up() {
            self.push(if now.is_up() { "-sdown" } else { "+sdown" }, text);
        }
    }

    fn switch_from(&mut self, from: &Place) {
        let text = format!("{} {from} {}", self.name, self.primary.instance.place);
        self.push("+switch-master", text);
    }

    fn primary_text(&self, primary: &Primary) -> String {
        format!("master {} {}", self.name, primary.instance.place)
    }

    fn replica_text(&self, place: &Place, primary: &Place) -> String {
        format!("slave {} {place} @ {} {primary}", place.name(), self.name)
    }

    fn push(&mut self, channel: &'static str, text: String) {
        self.list.push(Event { channel, text });
    }
}
