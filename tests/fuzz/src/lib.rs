//! This crate holds the checks of the fuzz targets that need only public interfaces. They are part of the main
//! workspace, so the usual test run lints them and replays their seeds without the sanitizers. `fuzz/` calls them
//! under libFuzzer.

pub mod acl;
pub mod codec;
pub mod cold;
pub mod journal;
pub mod lanes;
pub mod memcached;
pub mod parser;
pub mod rdb;
pub mod region;
pub mod reply;
pub mod restore;

#[cfg(test)]
mod tests {
    use ringlane_testing::replay_fuzz_seeds;

    #[test]
    fn fuzz_seeds_of_acl_pass() {
        replay_fuzz_seeds("acl", super::acl::check);
    }

    #[test]
    fn fuzz_seeds_of_codec_pass() {
        replay_fuzz_seeds("codec", super::codec::check);
    }

    #[test]
    fn fuzz_seeds_of_cold_pass() {
        replay_fuzz_seeds("cold", super::cold::check);
    }

    #[test]
    fn fuzz_seeds_of_journal_pass() {
        replay_fuzz_seeds("journal", super::journal::check);
    }

    #[test]
    fn fuzz_seeds_of_lanes_pass() {
        replay_fuzz_seeds("lanes", super::lanes::check);
    }

    #[test]
    fn fuzz_seeds_of_memcached_pass() {
        replay_fuzz_seeds("memcached", super::memcached::check);
    }

    #[test]
    fn fuzz_seeds_of_parser_pass() {
        replay_fuzz_seeds("parser", super::parser::check);
    }

    #[test]
    fn fuzz_seeds_of_rdb_pass() {
        replay_fuzz_seeds("rdb", super::rdb::check);
    }

    #[test]
    fn fuzz_seeds_of_region_pass() {
        replay_fuzz_seeds("region", super::region::check);
    }

    #[test]
    fn fuzz_seeds_of_reply_pass() {
        replay_fuzz_seeds("reply", super::reply::check);
    }

    #[test]
    fn fuzz_seeds_of_restore_pass() {
        replay_fuzz_seeds("restore", super::restore::check);
    }
}
