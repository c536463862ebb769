//! What a node finds in its folder: a log of the first form, damage, another process.

use std::fs;
use std::path::{Path, PathBuf};

use ringlane_cluster_control::{DiskError, Question, StartError, Status, start};

use crate::support::{Cluster, Node, wait};

/// Files of form 1. They open for ever, or nodes forget their cluster with an update.
fn kept() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data/form-1")
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        if entry.file_name() != "lock" {
            fs::copy(entry.path(), to.join(entry.file_name())).unwrap();
        }
    }
}

fn leads(node: &Node) -> Option<Status> {
    node.status().filter(|status| status.leader.is_some() && status.shards.led == 1024)
}

/// A node that finds those files.
fn restarted() -> Cluster {
    let cluster = Cluster::new(1);
    copy(&kept(), &cluster.nodes[0].folder());
    cluster
}

fn file(node: &Node, begin: &str) -> PathBuf {
    let is = |path: &PathBuf| path.file_name().unwrap().to_str().unwrap().starts_with(begin);
    let mut paths = fs::read_dir(node.folder()).unwrap().map(|entry| entry.unwrap().path());
    paths.find(is).unwrap()
}

#[test]
fn a_log_of_the_first_form_opens() {
    if std::env::var_os("RINGLANE_WRITE").is_some() {
        let mut cluster = Cluster::new(1);
        cluster.nodes[0].start().unwrap();
        cluster.nodes[0].found();
        wait("it leads", || leads(&cluster.nodes[0]));
        // After so many entries the table has been saved, and the log been shortened.
        let name = cluster.nodes[0].lanes.name().unwrap();
        for weight in (1..=1300).rev() {
            let weights = vec![(name.clone(), weight)];
            cluster.nodes[0].insist(&Question::Weights { weights });
        }
        let Status { cluster: id, answered_by, .. } = leads(&cluster.nodes[0]).unwrap();
        cluster.nodes[0].kill();
        copy(&cluster.nodes[0].folder(), &kept());
        fs::write(kept().with_extension("txt"), format!("{} {answered_by}\n", id.unwrap()))
            .unwrap();
    }
    let mut cluster = restarted();
    cluster.nodes[0].start().unwrap();
    let status = wait("it leads again", || leads(&cluster.nodes[0]));
    let expected = fs::read_to_string(kept().with_extension("txt")).unwrap();
    assert_eq!(format!("{} {}\n", status.cluster.unwrap(), status.answered_by), expected);
    wait("it is known by its new start", || {
        let status = leads(&cluster.nodes[0])?;
        let [node] = &status.nodes[..] else { return None };
        ((node.starts, node.weight) == (2, 1)).then_some(())
    });
}

#[test]
fn a_folder_has_one_process() {
    let mut cluster = restarted();
    cluster.nodes[0].start().unwrap();
    let mut options = cluster.nodes[0].options.clone();
    options.listen = vec!["127.0.0.1:0".parse().unwrap()];
    let error = start(options, cluster.nodes[0].lanes.clone()).unwrap_err();
    assert!(matches!(error, StartError::Disk(DiskError::InUse(_))), "{error}");
}

#[test]
fn a_torn_end_is_cut_off_and_any_damage_ends_it_with_a_line() {
    let mut cluster = restarted();
    let node = &mut cluster.nodes[0];
    let log = file(node, "log-");
    let whole = fs::read(&log).unwrap();
    fs::write(&log, &whole[..whole.len() - 3]).unwrap();
    node.start().unwrap();
    wait("it leads again", || leads(node));
    node.kill();
    for (begin, what) in [("log-", "is damaged"), ("table-", "is damaged"), ("node", "is damaged")]
    {
        let path = file(node, begin);
        let content = fs::read(&path).unwrap();
        let mut damaged = content.clone();
        damaged[20] ^= 4;
        fs::write(&path, damaged).unwrap();
        let error = match node.start() {
            Err(error) => error.to_string(),
            Ok(()) => node.handle.take().unwrap().wait().unwrap_err(),
        };
        assert!(error.contains(what) && error.lines().count() == 1, "{begin}: {error}");
        fs::write(&path, content).unwrap();
    }
    fs::remove_file(file(node, "log-")).unwrap();
    node.start().unwrap();
    let error = node.handle.take().unwrap().wait().unwrap_err();
    assert!(error.contains("is gone"), "{error}");
}
