//! Manages a node's directory. There is one for each port, and it is locked while a process uses it. Files in it are
//! replaced atomically.

use std::fs::{self, File, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use ringlane_cluster_core::bootstrap::ClusterId;
use ringlane_cluster_core::identity::Identity;
use ringlane_cluster_core::topology::Address;
use ringlane_cluster_core::wire::{Malformed, Reader, Wire, bytes_of, read_whole};
use ringlane_files::Temporary;
use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;

use super::frames::{
    self, FORMAT_VERSION_WITH_PROTOCOL, FORMAT_VERSION_WITH_SEED, HEAD_BYTES, Head, Kind, Next,
};
use super::{DiskError, GenerationFiles, Mark, Marks};

const NODE: &str = "node";
const LOCK: &str = "lock";

/// The beginning of a directory's name, which the main port follows.
const PREFIX: &str = "cluster-";

/// Only the owner has access, because the Raft log holds the hashes of passwords.
const DIRECTORY_MODE: u32 = 0o700;
const FILE_MODE: u32 = 0o600;

/// The suffix of a file that is being written.
const UNFINISHED: &str = ".new";

/// What a node remembers about itself across restarts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeRecord {
    pub identity: Identity,
    pub cluster: Option<ClusterId>,
    /// This node bootstrapped the cluster, so it writes the first entry if its Raft log is empty.
    pub is_founder: bool,
    /// The weight that an operator has set, which overrides the node's own.
    pub weight: Option<u64>,
    /// The cluster's hash seed, once it uses protocol 3. The file then has a format that older versions refuse.
    pub hash_seed: Option<u64>,
    /// The cluster's protocol, once that is 4 or newer and the seed is known. Versions that speak only protocol 3 then refuse
    /// the file.
    pub protocol: Option<u16>,
}

impl NodeRecord {
    fn kind(self) -> Kind {
        match (self.hash_seed, self.protocol) {
            (None, _) => Kind::Node,
            (Some(_), None) => Kind::NodeWithSeed,
            (Some(_), Some(_)) => Kind::NodeWithProtocol,
        }
    }

    fn to_bytes(self) -> Vec<u8> {
        let mut out = bytes_of(&self.identity);
        self.cluster.write(&mut out);
        self.is_founder.write(&mut out);
        self.weight.write(&mut out);
        if let Some(seed) = self.hash_seed {
            seed.write(&mut out);
            if let Some(protocol) = self.protocol {
                protocol.write(&mut out);
            }
        }
        out
    }

    fn from_bytes(bytes: &[u8], kind: Kind) -> Result<Self, Malformed> {
        let from = &mut Reader::new(bytes);
        let record = Self {
            identity: Wire::read(from)?,
            cluster: Wire::read(from)?,
            is_founder: Wire::read(from)?,
            weight: Wire::read(from)?,
            hash_seed: (kind != Kind::Node).then(|| Wire::read(from)).transpose()?,
            protocol: (kind == Kind::NodeWithProtocol).then(|| Wire::read(from)).transpose()?,
        };
        from.end().map(|()| record)
    }
}

/// The directory of the node with this main port.
pub fn directory(dir: &Path, port: u16) -> PathBuf {
    dir.join(format!("{PREFIX}{port}"))
}

#[derive(Debug)]
pub struct Directory {
    path: PathBuf,
    /// Locked as long as it is open.
    _lock: File,
}

impl Directory {
    /// Opens the directory of the node with this address, unless that would abandon its earlier one.
    pub fn of_node(dir: &Path, address: &Address) -> Result<Self, DiskError> {
        let new = directory(dir, address.main_port());
        if address.tls_port != 0
            && !new.exists()
            && let Some(old) = earlier_directory(dir, address)
        {
            return Err(DiskError::LeftBehind { old, new });
        }
        Self::open(dir, address.main_port())
    }

    /// Locks the directory for this port, and creates it if necessary.
    pub fn open(dir: &Path, port: u16) -> Result<Self, DiskError> {
        let path = directory(dir, port);
        let failed = |error| DiskError::Io(path.clone(), error);
        fs::create_dir_all(&path).map_err(failed)?;
        if let Err(error) = make_private(&path) {
            // It may belong to another user, or its file system may have no permissions.
            tracing::warn!("cannot make {} private to its owner: {error}", path.display());
        }
        sync_directory(dir).map_err(failed)?;
        let lock = File::options().create(true).truncate(false).write(true).open(path.join(LOCK));
        let lock = lock.map_err(failed)?;
        match flock(&lock, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => Ok(Self { path, _lock: lock }),
            Err(Errno::WOULDBLOCK) => Err(DiskError::InUse(path)),
            Err(error) => Err(DiskError::Io(path.clone(), error.into())),
        }
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    pub fn file(&self, name: &str) -> PathBuf {
        self.path.join(name)
    }

    /// The record from this node's last run, or `None` in an empty directory.
    pub fn node(&self) -> Result<Option<NodeRecord>, DiskError> {
        let kind = match self.read(NODE, Kind::Node) {
            Err(DiskError::OtherFormatVersion(_, FORMAT_VERSION_WITH_SEED)) => Kind::NodeWithSeed,
            Err(DiskError::OtherFormatVersion(_, FORMAT_VERSION_WITH_PROTOCOL)) => {
                Kind::NodeWithProtocol
            }
            Ok(_) | Err(_) => Kind::Node,
        };
        let Some(body) = self.read(NODE, kind)? else { return Ok(None) };
        NodeRecord::from_bytes(&body, kind)
            .map(Some)
            .map_err(|_| DiskError::Damaged(self.file(NODE), HEAD_BYTES))
    }

    pub fn keep_node(&self, record: &NodeRecord) -> Result<(), DiskError> {
        let kind = record.kind();
        let written = self.replace(NODE, kind, &[record.to_bytes()]);
        written.map(drop).map_err(|error| DiskError::Io(self.file(NODE), error))
    }

    /// The generation that a takeover by this node has continued, if the file exists.
    pub fn data_generation(&self, name: &str) -> Result<Option<ClusterId>, DiskError> {
        let origin = self.read(name, Kind::Node)?.map(|body| read_whole(&body)).transpose();
        origin.map_err(|_| DiskError::Damaged(self.file(name), HEAD_BYTES))
    }

    pub fn save_data_generation(&self, name: &str, origin: ClusterId) -> io::Result<()> {
        self.replace(name, Kind::Node, &[bytes_of(&origin)]).map(drop)
    }

    /// The content of a file with a single frame, or `None` if the file does not exist.
    pub fn read(&self, name: &str, kind: Kind) -> Result<Option<Vec<u8>>, DiskError> {
        let path = self.file(name);
        let file = match fs::read(&path) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(DiskError::Io(path, error)),
        };
        match frames::read_head(&file, kind) {
            Head::Right => {}
            Head::OtherFormatVersion(format_version) => {
                return Err(DiskError::OtherFormatVersion(path, format_version));
            }
            Head::Damaged => return Err(DiskError::Damaged(path, 0)),
        }
        match frames::next(&file, HEAD_BYTES) {
            Next::Frame { body, end } if end == file.len() => Ok(Some(body.to_vec())),
            Next::Frame { .. } | Next::End | Next::Torn | Next::Damaged => {
                Err(DiskError::Damaged(path, HEAD_BYTES))
            }
        }
    }

    /// Replaces a file atomically and durably, with one frame for each body.
    pub fn replace(&self, name: &str, kind: Kind, bodies: &[Vec<u8>]) -> io::Result<File> {
        let mut content = frames::head(kind).to_vec();
        for body in bodies {
            frames::write_frame(body, &mut content);
        }
        let unfinished = self.file(&format!("{name}{UNFINISHED}"));
        let mut options =
            File::options().create(true).truncate(true).read(true).write(true).to_owned();
        let file = options.mode(FILE_MODE).open(&unfinished)?;
        Temporary { file: &file, path: &unfinished }
            .replace(&self.file(name), |mut file| file.write_all(&content))?;
        sync_directory(&self.path)?;
        Ok(file)
    }

    /// Removes the files of earlier generations of the cluster. Journals and snapshots of the data may have any other name.
    pub fn keep_only(&self, current: GenerationFiles) -> io::Result<()> {
        let names = current.names();
        for entry in fs::read_dir(&self.path)? {
            let entry = entry?;
            let name = entry.file_name();
            let wanted = names.iter().any(|wanted| name == **wanted);
            if !wanted
                && name.to_str().is_some_and(is_of_generation)
                && entry.file_type()?.is_file()
            {
                fs::remove_file(entry.path())?;
            }
        }
        Ok(())
    }
}

/// Makes the changes of names in a directory durable. Some network and FUSE file systems cannot do that.
pub(super) fn sync_directory(path: &Path) -> io::Result<()> {
    use io::ErrorKind::{InvalidInput, Unsupported};
    match File::open(path)?.sync_all() {
        Err(error) if matches!(error.kind(), InvalidInput | Unsupported) => Ok(()),
        result => result,
    }
}

fn make_private(directory: &Path) -> io::Result<()> {
    let mode = fs::metadata(directory)?.permissions().mode();
    fs::set_permissions(directory, Permissions::from_mode(mode & DIRECTORY_MODE))
}

/// The directory that a node may have had before `port 0` was set or unset. Its former plain port is unknown, so any
/// stopped node that had one counts.
fn earlier_directory(dir: &Path, address: &Address) -> Option<PathBuf> {
    let is_candidate = |port: &u16| address.port == 0 || *port == address.tls_port;
    let names = fs::read_dir(dir).ok()?.flatten().map(|entry| entry.file_name());
    let ports = names.filter_map(|name| name.to_str()?.strip_prefix(PREFIX)?.parse().ok());
    ports.filter(is_candidate).map(|port| directory(dir, port)).find(|path| {
        let is_locked = |lock| flock(&lock, FlockOperation::NonBlockingLockShared).is_err();
        path.join(NODE).exists()
            && Marks::read(path).has(Mark::TlsOnly) != (address.port == 0)
            && !File::open(path.join(LOCK)).is_ok_and(is_locked)
    })
}

/// Whether a file belongs to some generation, finished or not.
fn is_of_generation(name: &str) -> bool {
    GenerationFiles::is_name(name.strip_suffix(UNFINISHED).unwrap_or(name))
}

#[cfg(test)]
mod tests {
    use ringlane_cluster_core::{NodeId, Start};

    use super::*;

    #[test]
    fn files_with_data_belong_to_no_generation() {
        assert!(
            ["log-0-b1def7f46d4818be", "table-12-00000000000000ff.new"]
                .into_iter()
                .all(is_of_generation)
        );
        assert!(
            !["node", "journal", "backup", "log-1-2.rdb", "dump.rdb.damaged-17"]
                .into_iter()
                .any(is_of_generation)
        );
    }

    #[test]
    fn each_format_of_the_node_file_adds_a_field_to_the_one_before() {
        let identity = Identity { node: NodeId(1), start: Start(2) };
        let old = NodeRecord {
            identity,
            cluster: None,
            is_founder: false,
            weight: None,
            hash_seed: None,
            protocol: None,
        };
        let new = NodeRecord { hash_seed: Some(7), ..old };
        let bytes = [1, 0, 0, 0, 0, 0, 0, 0, 2, 0, 0, 0, 0, 0, 0, 7, 0, 0, 0, 0, 0, 0, 0];
        assert_eq!((&old.to_bytes()[..], &new.to_bytes()[..]), (&bytes[..15], &bytes[..]));
        assert_eq!(NodeRecord::from_bytes(&bytes[..15], Kind::Node), Ok(old));
        assert_eq!(NodeRecord::from_bytes(&bytes, Kind::NodeWithSeed), Ok(new));
        let (newest, bytes) =
            (NodeRecord { protocol: Some(4), ..new }, [&bytes[..], &[4, 0]].concat());
        assert_eq!(newest.to_bytes(), bytes);
        assert_eq!(NodeRecord::from_bytes(&bytes, newest.kind()), Ok(newest));
    }
}
