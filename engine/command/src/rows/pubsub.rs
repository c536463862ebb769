//! Declares the Pub/Sub commands.

use crate::introspect;
use crate::spec::ServeCommand as On;

commands! { PUBSUB;
    "psubscribe" AtLeast(2) Neither None Single => Serve(On::Psubscribe), "pattern [pattern ...]"
        [PUBSUB NOSCRIPT LOADING STALE WHILE_SUBSCRIBED ANSWERS_BY_PUSH] [PUBSUB] [] []
        PubSub "2.0.0" "O(N) in the patterns" "Subscribes to the channels that match patterns.",
        needs ChannelPatterns;
    "publish" Exactly(3) Neither None Single => Serve(On::Publish), "channel message"
        [PUBSUB LOADING STALE FAST MAY_REPLICATE NO_BARRIER PUBLISHES] [PUBSUB] [] []
        PubSub "2.0.0" "O(N+M) for N subscribers and M patterns"
        "Publishes a message to a channel.",
        needs Channel;
    "pubsub" AtLeast(2) Neither None Single => Serve(On::Pubsub), "subcommand [argument ...]"
        [] [] [] []
        PubSub "2.8.0" "Depends on the subcommand" "Inspects channels and their subscribers."
        of PUBSUB_SUBCOMMANDS;
    "punsubscribe" AtLeast(1) Neither None Single => Serve(On::Punsubscribe), "[pattern [pattern ...]]"
        [PUBSUB NOSCRIPT LOADING STALE WHILE_SUBSCRIBED ANSWERS_BY_PUSH] [PUBSUB] [] []
        PubSub "2.0.0" "O(N) in the patterns" "Unsubscribes from the given patterns, or from all of them.";
    "spublish" Exactly(3) Neither First Single => Serve(On::Spublish), "shardchannel message"
        [PUBSUB LOADING STALE FAST MAY_REPLICATE NO_BARRIER PUBLISHES] [PUBSUB] ["not_key"] []
        PubSub "7.0.0" "O(N) in the subscribers"
        "Publishes a message to a shard channel.",
        needs Channel;
    "ssubscribe" AtLeast(2) Neither All Single => Serve(On::Ssubscribe),
        "shardchannel [shardchannel ...]"
        [PUBSUB NOSCRIPT LOADING STALE WHILE_SUBSCRIBED ANSWERS_BY_PUSH] [PUBSUB] ["not_key"] []
        PubSub "7.0.0" "O(N) in the channels" "Subscribes to shard channels.",
        needs Channels;
    "subscribe" AtLeast(2) Neither None Single => Serve(On::Subscribe), "channel [channel ...]"
        [PUBSUB NOSCRIPT LOADING STALE WHILE_SUBSCRIBED ANSWERS_BY_PUSH] [PUBSUB] [] []
        PubSub "2.0.0" "O(N) in the channels" "Subscribes to channels.",
        needs Channels;
    "sunsubscribe" AtLeast(1) Neither All Single => Serve(On::Sunsubscribe),
        "[shardchannel [shardchannel ...]]"
        [PUBSUB NOSCRIPT LOADING STALE WHILE_SUBSCRIBED ANSWERS_BY_PUSH] [PUBSUB] ["not_key"] []
        PubSub "7.0.0" "O(N) in the channels"
        "Unsubscribes from the given shard channels, or from all of them.";
    "unsubscribe" AtLeast(1) Neither None Single => Serve(On::Unsubscribe), "[channel [channel ...]]"
        [PUBSUB NOSCRIPT LOADING STALE WHILE_SUBSCRIBED ANSWERS_BY_PUSH] [PUBSUB] [] []
        PubSub "2.0.0" "O(N) in the channels" "Unsubscribes from the given channels, or from all of them.";
}

commands! { PUBSUB_SUBCOMMANDS;
    "pubsub|channels" AtLeast(2) Neither None Single => Serve(On::Pubsub), "[pattern]"
        [PUBSUB LOADING STALE] [PUBSUB] [] []
        PubSub "2.8.0" "O(N) in the channels" "Returns the channels that have subscribers.";
    "pubsub|help" Exactly(2) Neither None Single => Store(introspect::help), ""
        [LOADING STALE] [] [] []
        PubSub "6.2.0" "O(1)" "Prints this help.";
    "pubsub|numpat" Exactly(2) Neither None Single => Serve(On::Pubsub), ""
        [PUBSUB LOADING STALE] [PUBSUB] [] []
        PubSub "2.8.0" "O(1)" "Returns the number of patterns that have subscribers.";
    "pubsub|numsub" AtLeast(2) Neither None Single => Serve(On::Pubsub), "[channel [channel ...]]"
        [PUBSUB LOADING STALE] [PUBSUB] [] []
        PubSub "2.8.0" "O(N) in the channels"
        "Returns the number of subscribers of channels, excluding pattern subscribers.";
    "pubsub|shardchannels" AtLeast(2) Neither None Single => Serve(On::Pubsub), "[pattern]"
        [PUBSUB LOADING STALE] [PUBSUB] [] []
        PubSub "7.0.0" "O(N) in the channels" "Returns the shard channels that have subscribers.";
    "pubsub|shardnumsub" AtLeast(2) Neither None Single => Serve(On::Pubsub),
        "[shardchannel [shardchannel ...]]"
        [PUBSUB LOADING STALE] [PUBSUB] [] []
        PubSub "7.0.0" "O(N) in the channels" "Returns the number of subscribers of shard channels.";
}
