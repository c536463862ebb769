//! These tests check that an existing Redis setup starts Ringlane unchanged: configuration files, arguments, Unix
//! sockets and `daemonize`.

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};

/// A temporary directory for one test, removed on drop.
struct Directory(PathBuf);

impl Directory {
    fn new(name: &str) -> Self {
        let directory =
            std::env::temp_dir().join(format!("ringlane-{name}-{}", std::process::id()));
        fs::create_dir_all(&directory).expect("a place for the files");
        Self(directory)
    }

    fn path(&self, name: &str) -> String {
        self.0.join(name).to_str().expect("its name is ASCII").to_owned()
    }

    fn write(&self, name: &str, text: &str) -> String {
        fs::write(self.0.join(name), text).expect("written");
        self.path(name)
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        // A leftover directory harms no other test.
        let _ = fs::remove_dir_all(&self.0);
    }
}

/// A server that is ready.
struct Started {
    child: Child,
    /// Its `ready` line.
    ready: String,
}

impl Started {
    fn with(arguments: &[&str]) -> Self {
        Self::by(Command::new(env!("CARGO_BIN_EXE_ringlane")).args(arguments))
    }

    fn by(command: &mut Command) -> Self {
        let mut child = command
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .expect("the program was built");
        let mut ready = String::new();
        let output = child.stdout.as_mut().expect("piped");
        BufReader::new(output).read_line(&mut ready).expect("readable");
        let mut started = Self { child, ready };
        assert!(started.ready.starts_with("ready "), "{command:?}: {}", started.log());
        started
    }

    fn says(&self, lines: &str) -> String {
        let port = self.ready.split_once("port=").and_then(|(_, rest)| rest.split(' ').next());
        let port: u16 = port.and_then(|port| port.parse().ok()).expect("it says its port");
        answers(TcpStream::connect(SocketAddr::from(([127, 0, 0, 1], port))).expect("open"), lines)
    }

    /// Ends it; all that it has logged.
    fn log(&mut self) -> String {
        // It may have ended by itself.
        let _ = kill_process(Pid::from_child(&self.child), Signal::TERM);
        let mut log = String::new();
        self.child.stderr.take().expect("piped").read_to_string(&mut log).expect("text");
        self.child.wait().expect("ours");
        log
    }
}

impl Drop for Started {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// What is answered to these lines, up to the end of the connection.
fn answers(mut socket: impl Read + Write, lines: &str) -> String {
    socket.write_all(format!("{lines}\r\nQUIT\r\n").as_bytes()).expect("sent");
    let mut text = String::new();
    socket.read_to_string(&mut text).expect("the server closes");
    text
}

/// The one line of a start that fails.
fn refusal(arguments: &[&str]) -> String {
    let output = Command::new(env!("CARGO_BIN_EXE_ringlane"))
        .args(["--port", "0", "--loglevel", "nothing"])
        .args(arguments)
        .output()
        .expect("the program was built");
    assert_eq!(output.status.code(), Some(1), "{arguments:?}");
    String::from_utf8(output.stderr).expect("text").trim_end().to_owned()
}

#[test]
fn redis_and_valkey_files_work_unchanged() {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/configurations");
    let files: Vec<_> = fs::read_dir(directory).expect("it is there").collect();
    assert!(files.len() >= 4);
    let data = Directory::new("files");
    for file in files {
        let path = file.expect("readable").path();
        // Where a test may not write or listen.
        let elsewhere = [
            "--dir",
            &data.path(""),
            "--port",
            "0",
            "--bind",
            "127.0.0.1",
            "--logfile",
            "",
            "--pidfile",
            "",
            "--lanes",
            "1",
        ];
        let mut command = Command::new(env!("CARGO_BIN_EXE_ringlane"));
        let mut server =
            Started::by(command.arg(&path).args(elsewhere).args(["--daemonize", "no"]));
        assert_eq!(server.says("PING"), "+PONG\r\n+OK\r\n", "{}", path.display());
        let log = server.log();
        let told =
            log.lines().filter(|line| line.contains("these settings have no effect")).count();
        assert_eq!(told, 1, "{log}");
    }
}

#[test]
fn redis_and_valkey_arguments_work_unchanged() {
    let directory = Directory::new("arguments");
    let sentry = directory
        .write("sentry.conf", "maxmemory 0\nmaxmemory-policy volatile-lru\nbind 127.0.0.1\n");
    for (whose, arguments, logged) in [
        ("immich, n8n and Nextcloud", &["redis-server"][..], ""),
        ("the official image", &["redis-server", "--save", "60", "1", "--loglevel", "warning"], ""),
        ("the official image", &["redis-server", "--appendonly", "yes"], ""),
        ("GitLab", &["--loglevel warning"], ""),
        ("Sentry", &["redis-server", &sentry], ""),
        ("Nextcloud", &["redis-server", "--requirepass", "secret", "--save", ""], ""),
        (
            "many",
            &[
                "valkey-server",
                "--maxmemory",
                "100mb",
                "--maxmemory-policy",
                "allkeys-lru",
                "--maxmemory-samples",
                "5",
                "--io-threads",
                "4",
                "--tcp-keepalive",
                "60",
            ],
            "maxmemory-samples, io-threads",
        ),
    ] {
        let all = [arguments, &["--port", "0", "--lanes", "1"]].concat();
        let data = Directory::new("arguments-data");
        let mut command = Command::new(env!("CARGO_BIN_EXE_ringlane"));
        let mut server = Started::by(command.args(all).current_dir(&data.0));
        let answer = server.says("PING");
        let expected = if arguments.contains(&"secret") { "-NOAUTH" } else { "+PONG" };
        assert!(answer.starts_with(expected), "{whose}: {answer}");
        let log = server.log();
        assert!(log.contains(logged), "{whose}: {log}");
        for (argument, file) in [("--save 60", "dump.rdb"), ("--appendonly yes", "journal")] {
            let is_expected = arguments.join(" ").contains(argument);
            assert_eq!(data.0.join(file).exists(), is_expected, "{whose}: {file}: {log}");
        }
    }
}

#[test]
fn settings_that_cannot_be_ignored_are_refused_with_advice() {
    let directory = Directory::new("refused");
    for (line, expected) in [
        ("user ada on >secret ~* +@nothing", "+@nothing"),
        ("cluster-enabled yes", "start every node with `--join"),
        ("loadmodule /usr/lib/redis/rejson.so", "Remove loadmodule"),
        ("rename-command CONFIG", "a command and its new name"),
        ("min-replicas-to-write 1", "only 0 is supported"),
        ("port 6379 # the usual one", "a comment needs a line of its own"),
        ("maxmemory 1 gb", "takes one value, not 2"),
        ("maxmemory = 1gb", "this file is in Redis's format"),
        ("maxmemory", "needs a value"),
        ("requirepass \"open", "a quote is not closed"),
        ("maxmemry 1gb", "did you mean 'maxmemory'?"),
        ("include nowhere.conf", "cannot include nowhere.conf"),
    ] {
        let path = directory.write("redis.conf", &format!("hz 10\n{line}\n"));
        let told = refusal(&[&path]);
        assert!(told.contains(expected) && told.contains("line 2"), "{line}: {told}");
        assert!(!told.contains('\n'), "{told}");
    }
}

#[test]
fn clients_connect_through_a_unix_socket() {
    let directory = Directory::new("socket");
    let path = directory.path("r.sock");
    // What a server that was killed leaves behind.
    drop(UnixListener::bind(&path).expect("bound"));
    let arguments = ["--unixsocket", &path, "--unixsocketperm", "700", "--lanes", "2"];
    let mut server = Started::with(&[&arguments[..], &["--port", "0"]].concat());
    assert_eq!(server.ready, format!("ready port=0 lane-ports= unixsocket={path}\n"));
    let mode = fs::metadata(&path).expect("it is there").permissions().mode();
    assert_eq!(mode & 0o777, 0o700);
    let connect = || UnixStream::connect(&path).expect("open");
    // Keys of both lanes.
    let keys = answers(connect(), "MSET a 1 b 2 c 3\r\nGET a\r\nGET b\r\nGET c");
    assert_eq!(keys, "+OK\r\n$1\r\n1\r\n$1\r\n2\r\n$1\r\n3\r\n+OK\r\n");
    let list = answers(connect(), &format!("CLIENT LIST ADDR {path}:0"));
    assert!(list.contains(&format!(" addr={path}:0 laddr={path}:0 ")), "{list}");
    assert!(list.contains(" flags=U "), "{list}");
    assert!(answers(connect(), "CLUSTER SLOTS").starts_with("-ERR"), "nobody is sent to lanes");
    // A second server takes the path, and the first leaves it alone when it ends.
    let mut second = Started::with(&["--unixsocket", &path, "--port", "0", "--lanes", "1"]);
    server.log();
    assert_eq!(answers(connect(), "PING"), "+PONG\r\n+OK\r\n");
    second.log();
    assert!(!Path::new(&path).exists(), "the file goes with its server");

    let other = directory.write("notes.txt", "mine");
    let line = refusal(&["--unixsocket", &other]);
    assert!(line.contains("the path exists and is not a socket"), "{line}");
    assert_eq!(fs::read_to_string(other).expect("untouched"), "mine");
    let line = refusal(&["--unixsocket", &path, "--unixsocketgroup", "no-such-group"]);
    assert!(line.contains("there is no group no-such-group"), "{line}");
    assert!(!Path::new(&path).exists(), "a start that fails leaves nothing");
}

#[test]
fn the_port_stays_open_beside_a_socket() {
    let directory = Directory::new("both");
    let path = directory.path("r.sock");
    // Port 0 beside a socket means none. An address of this process alone, where every port is free.
    let [_, high, middle, low] = std::process::id().to_be_bytes();
    let host = std::net::Ipv4Addr::new(127, high, middle, low.max(2));
    let arguments = ["--port", "6379", "--bind", &host.to_string(), "--lanes", "1"];
    let server = Started::with(&[&arguments[..], &["--unixsocket", &path]].concat());
    let (ports, socket) = server.ready.split_once(" http-port=").expect("HTTP has a port");
    assert_eq!(ports, "ready port=6379 lane-ports=7379");
    assert!(socket.ends_with(&format!(" unixsocket={path}\n")), "{socket}");
    let stream = TcpStream::connect((host, 6379)).expect("open");
    assert_eq!(answers(stream, "SET a 1"), "+OK\r\n+OK\r\n");
    let socket = UnixStream::connect(&path).expect("open");
    assert_eq!(answers(socket, "GET a"), "$1\r\n1\r\n+OK\r\n");
}

#[test]
fn a_busy_default_lane_port_does_not_prevent_the_start() {
    let [_, high, middle, low] = std::process::id().to_be_bytes();
    let host = std::net::Ipv4Addr::new(127, high, middle, low.max(2)).to_string();
    let arguments = |port| {
        ["--bind", &host, "--port", port, "--lanes", "1", "--http-port", "0"].map(str::to_owned)
    };
    let start =
        |port| Started::by(Command::new(env!("CARGO_BIN_EXE_ringlane")).args(arguments(port)));
    let first = start("8000");
    assert_eq!(first.ready, "ready port=8000 lane-ports=9000\n");
    let second = start("7000");
    assert!(second.ready.starts_with("ready port=7000 lane-ports="), "{}", second.ready);
    assert!(!second.ready.ends_with("=8000\n"));
}

#[test]
fn settings_come_from_standard_input_too() {
    let directory = Directory::new("input");
    let path = directory.write("redis.conf", "bind 127.0.0.1\ntimeout 7\nmaxclients 7\n");
    let mut command = Command::new(env!("CARGO_BIN_EXE_ringlane"));
    let input = directory.write("input", "\u{FEFF}port 0\r\nmaxclients 8\r\n");
    let input = fs::File::open(input).expect("just written");
    let server = Started::by(command.args([&path, "-", "--lanes", "1"]).stdin(input));
    let answer = server.says("CONFIG GET timeout maxclients");
    assert_eq!(answer, "*4\r\n$7\r\ntimeout\r\n$1\r\n7\r\n$10\r\nmaxclients\r\n$1\r\n8\r\n+OK\r\n");
}

#[test]
fn a_file_of_redis_keeps_its_format_and_its_comments() {
    let directory = Directory::new("rewrite");
    let before = "# the shop's cache\nbind 127.0.0.1\nport 0\nmaxmemory 100mb\n# few\nmaxclients 20\nhz 10\n";
    let path = directory.write("redis.conf", before);
    let server = Started::with(&[&path, "--lanes", "1"]);
    let changes = "CONFIG SET maxclients 30 hz 50 requirepass \"a b\"\r\nCONFIG REWRITE";
    assert_eq!(server.says(changes), "+OK\r\n+OK\r\n+OK\r\n");
    let after = "# the shop's cache\nbind 127.0.0.1\nport 0\nmaxmemory 100mb\n# few\nmaxclients 30\nhz 50\n\n\
                 # Generated by CONFIG REWRITE\nlanes 1\nrequirepass \"a b\"\n";
    assert_eq!(fs::read_to_string(path).expect("there"), after);
}

#[test]
fn a_password_that_begins_with_an_equals_sign_does_not_make_a_file_toml() {
    let directory = Directory::new("equals");
    let path = directory.write("redis.conf", "requirepass =abc\n");
    let arguments = [&path, "--bind", "127.0.0.1", "--port", "0", "--lanes", "1"];
    let changes = "AUTH =abc\r\nCONFIG SET requirepass =123\r\nCONFIG REWRITE";
    assert_eq!(Started::with(&arguments).says(changes), "+OK\r\n".repeat(4));
    assert_eq!(Started::with(&arguments).says("AUTH =123"), "+OK\r\n".repeat(2));
}

#[test]
fn a_server_daemonizes() {
    let directory = Directory::new("background");
    let (socket, pidfile) = (directory.path("r.sock"), directory.path("r.pid"));
    let common = ["--daemonize", "yes", "--lanes", "1", "--port", "0", "--logfile", "r.log"];
    let places = ["--dir", &directory.path(""), "--unixsocket", "r.sock", "--pidfile", "r.pid"];
    let output = Command::new(env!("CARGO_BIN_EXE_ringlane"))
        .args(common)
        .args(places)
        .output()
        .expect("the command ends, and nobody holds its output");
    assert!(output.status.success(), "{output:?}");
    let number = fs::read_to_string(&pidfile).expect("written before the command ends");
    let number = number.trim().parse().ok().and_then(Pid::from_raw).expect("a process");
    let connect = || UnixStream::connect(&socket).expect("open when the command ends");
    let told = answers(connect(), "INFO server");
    assert!(told.contains(&format!("process_id:{}\r\n", number.as_raw_nonzero())), "{told}");
    kill_process(number, Signal::TERM).expect("it runs");
    while Path::new(&pidfile).exists() {
        std::thread::sleep(std::time::Duration::from_millis(5));
    }
    assert!(!Path::new(&socket).exists());
    let log = fs::read_to_string(directory.path("r.log")).expect("written");
    assert!(log.contains("Ready to accept connections"), "{log}");

    let line = refusal(&["--daemonize", "yes", "--unixsocket", &directory.path("no/r.sock")]);
    assert!(line.contains("cannot listen on the Unix socket"), "{line}");
}
