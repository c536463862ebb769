//! Tests that requests wait for origins. The test answers the lanes' jobs itself, so the origin's URL is never called.

use ringlane_serve::{OriginAction, OriginAnswer};
use ringlane_testing::PATIENCE;

use crate::support::{Answer, Running};

const FILE: &str = r#"
[origin.api]
url = "http://origin.invalid/{key}"
timeout = "30s"

[class.user]
prefix = "user:"
origin = "api"
write = "through"
"#;

/// Sends a request that must make this call, and answers the call after another request has been served.
fn ask(
    server: &Running,
    [line, head, body]: [&str; 3],
    action: &OriginAction,
    answer: OriginAnswer,
) -> Answer {
    std::thread::scope(|scope| {
        let request = scope.spawn(|| server.ask(line, head, body.as_bytes()));
        let job = server.lanes.origin_jobs(0).recv_timeout(PATIENCE).expect("the origin is called");
        assert_eq!(&job.action, action, "{line}");
        server.expect("GET /cache/other", "", 404);
        assert!(!request.is_finished(), "{line} did not wait");
        server.lanes.finish_origin_job(job, answer);
        request.join().expect("the request is answered")
    })
}

#[test]
fn every_kind_of_read_loads_a_missing_key() {
    let server = Running::with_file(2, &[], FILE);
    let loaded = || OriginAnswer::Loaded { value: "Ada".into(), ttl_ms: None, tags: Vec::new() };
    for request in [
        ["GET /cache/user:1", "", ""],
        ["GET /cache/user:2?ttl=600", "", ""],
        ["GET /cache/user:3", "If-Match: *\r\n", ""],
        ["GET /api/v1/cache/user:4", "", ""],
        ["GET /get/user:5", "", ""],
        ["POST /api/v1/batch", "", r#"[{"get":{"key":"a"}},{"get":{"key":"user:6"}}]"#],
    ] {
        let answer = ask(&server, request, &OriginAction::Load, loaded());
        assert!(
            answer.status == 200 && answer.text().contains("Ada"),
            "{request:?}: {}",
            answer.text()
        );
    }
    assert_eq!(server.expect("GET /api/v1/cache/user:4", "", 200).json()["class"], "user");
    for (request, answer, status) in [
        (["PUT /cache/user:7", "If-None-Match: *\r\n", "v"], loaded(), 412),
        (["GET /cache/user:8", "", ""], OriginAnswer::Absent, 404),
        (["GET /cache/user:9", "", ""], OriginAnswer::Failed("it is down".to_owned()), 502),
    ] {
        assert_eq!(ask(&server, request, &OriginAction::Load, answer).status, status);
    }
    let origin = &server.expect("GET /api/v1/origins", "", 200).json()[0];
    assert!(origin["name"] == "api" && origin["healthy"] == false, "{origin}");
    assert!(origin["failures"] == 1 && origin["last_error"] == "it is down", "{origin}");
}

#[test]
fn every_kind_of_write_waits_for_its_delivery() {
    let server = Running::with_file(2, &[], FILE);
    let (store, delete) = (OriginAction::Store("v".into()), OriginAction::Delete);
    let two_conditions = "If-Match: *\r\nIf-None-Match: \"0123456789abcdef\"\r\n";
    for (request, action, status) in [
        (["PUT /cache/user:1", "", "v"], &store, 201),
        (["PUT /cache/user:1?consistency_level=quorum", two_conditions, "v"], &store, 204),
        (["SET /cache/user:1", "", r#"{"value":"v"}"#], &store, 200),
        (["POST /api/v1/cache", "", r#"{"key":"user:2","value":"v"}"#], &store, 201),
        (["POST /api/v1/batch", "", r#"[{"set":{"key":"user:2","value":"v"}}]"#], &store, 200),
        (["DELETE /cache/user:1", two_conditions, ""], &delete, 204),
        (["DELETE /cache/user:uncached", "", ""], &delete, 204),
    ] {
        let answer = ask(&server, request, action, OriginAnswer::Delivered);
        assert_eq!(answer.status, status, "{request:?}: {}", answer.text());
    }
    let refusal = OriginAnswer::Refused("status 422".to_owned());
    assert_eq!(ask(&server, ["PUT /cache/user:3", "", "v"], &store, refusal).status, 502);
}
