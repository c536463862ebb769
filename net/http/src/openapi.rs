//! Generates `net/http/openapi.json` from the request handlers, and checks that the file is up to date. The server has
//! that file built in, so release builds do not need the generator.

use utoipa::openapi::schema::AdditionalProperties;
use utoipa::openapi::security::{HttpAuthScheme, HttpBuilder, SecurityScheme};
use utoipa::openapi::{ContentBuilder, Ref, RefOr, ResponseBuilder, Schema};
use utoipa::{Modify, OpenApi, PartialSchema, ToSchema};

use crate::problem::CONTENT;
use crate::{cache, cluster, health, observe};

const BEARER: &str = "The password of the default user, or a password of at least 32 bytes that exactly one user has";
const BASIC: &str = "The name and a password of an ACL user";
const FAILED: &str =
    "The request failed. 401 means missing or wrong credentials, and 403 a missing permission";

/// The reason why a request failed (RFC 9457)
#[derive(ToSchema)]
#[allow(dead_code, reason = "describes what `problem.rs` writes")]
pub struct Problem {
    r#type: String,
    title: String,
    status: u16,
    detail: String,
    /// The same text as `detail`, for Upstash clients.
    error: String,
}

#[derive(OpenApi)]
#[openapi(
    info(title = "Ringlane", description = "Ringlane's HTTP API. It also accepts any Redis command: see docs/http.md."),
    paths(
        cache::get, cache::put, cache::delete, cache::increment, cache::read, cache::write, cache::batch, cache::throttle,
        cache::invalidate, cache::lock, cache::renew_lock, cache::unlock,
        cache::list_classes, cache::get_class, cache::put_class, cache::delete_class, cache::list_origins, cache::region_status,
        cluster::status, health::health, health::ready, observe::metrics::page, observe::page, observe::alerts
    ),
    components(schemas(Problem, cache::OptionValue)),
    security(("password" = []), ("user" = [])),
    modifiers(&Common),
)]
struct Document;

/// Adds the security schemes and the error response that all paths share.
struct Common;

impl Modify for Common {
    fn modify(&self, document: &mut utoipa::openapi::OpenApi) {
        for (name, scheme, description) in
            [("password", HttpAuthScheme::Bearer, BEARER), ("user", HttpAuthScheme::Basic, BASIC)]
        {
            let scheme = HttpBuilder::new().scheme(scheme).description(Some(description)).build();
            document
                .components
                .get_or_insert_default()
                .add_security_scheme(name, SecurityScheme::Http(scheme));
        }
        allow_one_member(document, "Each");
        allow_one_member(document, "Selection");
        let schema = Ref::from_schema_name("Problem");
        let content = ContentBuilder::new().schema(Some(schema)).build();
        let problem = ResponseBuilder::new().description(FAILED).content(CONTENT, content).build();
        for path in document.paths.paths.values_mut() {
            let operations = [&mut path.get, &mut path.put, &mut path.post, &mut path.delete];
            for operation in operations.into_iter().flatten() {
                let responses = &mut operation.responses.responses;
                responses.insert("default".to_owned(), problem.clone().into());
            }
        }
    }
}

/// The schema of `consistency_level` in a body. With utoipa's option `default`, it would also have to be an object.
pub fn level_with_default() -> RefOr<Schema> {
    let mut schema = cache::Level::schema();
    if let RefOr::T(Schema::Object(level)) = &mut schema {
        level.default = Some("async".into());
    }
    schema
}

/// Restricts the objects that represent this enum to one member.
fn allow_one_member(document: &mut utoipa::openapi::OpenApi, name: &str) {
    let schemas = document.components.as_mut().map(|components| &mut components.schemas);
    let each = schemas.and_then(|schemas| schemas.get_mut(name));
    let Some(RefOr::T(Schema::OneOf(each))) = each else { return };
    for variant in &mut each.items {
        if let RefOr::T(Schema::Object(variant)) = variant {
            variant.additional_properties = Some(Box::new(AdditionalProperties::FreeForm(false)));
        }
    }
}

#[test]
fn the_description_is_of_the_paths() {
    let page = Document::openapi().to_pretty_json().expect("it is plain data") + "\n";
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/openapi.json");
    if std::env::var_os("RINGLANE_WRITE").is_some() {
        std::fs::write(path, &page).expect("the file can be written");
    }
    assert!(
        std::fs::read_to_string(path).is_ok_and(|written| written == page),
        "net/http/openapi.json is stale: RINGLANE_WRITE=1 cargo test -p ringlane-http --lib openapi regenerates it"
    );
}
