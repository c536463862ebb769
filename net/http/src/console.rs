//! Serves `/console`, the web console. Its files are in `net/http/console` and are built into the program. They contain
//! no data from the cache, so they need no password. The page fetches its data like any other HTTP client.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use axum::Router;
use axum::extract::Path;
use axum::http::header::{
    ACCEPT, CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, ETAG, REFERRER_POLICY, VARY,
    X_CONTENT_TYPE_OPTIONS,
};
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::get;
use ringlane_settings::{all_rows, names_of};

use crate::compression;
use crate::conditions::{is_cached, tag_of};
use crate::problem::Problem;

/// Forbids resources from other origins, inline scripts and styles, and framing by other pages.
const POLICY: HeaderValue = HeaderValue::from_static(
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
     base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
);

const PAGE: &str = "index.html";

struct File {
    name: &'static str,
    text: &'static str,
}

/// Builds in the files of these names.
macro_rules! files {
    ($($name:literal)*) => {
        [$(File { name: $name, text: include_str!(concat!("../console/", $name)) }),*]
    };
}

const FILES: &[File] = &files! {
    "alerts.js"
    "answers.js"
    "bytes.js"
    "chart.js"
    "choice.js"
    "classes.js"
    "clients.js"
    "cluster.js"
    "command.js"
    "curve.js"
    "database.js"
    "elements.js"
    "forms.js"
    "history.js"
    "hot.js"
    "icon.svg"
    "index.html"
    "info.js"
    "invalidate.js"
    "keys.js"
    "lanes.js"
    "main.js"
    "overview.js"
    "panel.js"
    "password.js"
    "patterns.js"
    "refused.js"
    "regions.js"
    "server.js"
    "settings.js"
    "shortcuts.js"
    "slow.js"
    "storage.js"
    "style.css"
    "table.js"
    "tracks.js"
    "values.js"
};

/// The one generated file: the description of each setting by its name, from the table of settings.
static MEANINGS: LazyLock<String> = LazyLock::new(|| {
    let meanings = all_rows().flat_map(|row| names_of(row).map(|name| (name, row.meaning)));
    serde_json::to_string(&meanings.collect::<BTreeMap<_, _>>()).expect("texts can be serialised")
});
const MEANINGS_NAME: &str = "settings.json";

pub fn routes<S: Clone + Send + Sync + 'static>() -> Router<S> {
    Router::new()
        .route("/", get(redirect))
        .route("/console", get(async |head: HeaderMap| serve(PAGE, &head)))
        .route(
            "/console/{file}",
            get(async |Path(name): Path<String>, head: HeaderMap| serve(&name, &head)),
        )
}

/// `GET /` redirects a browser to the console.
async fn redirect(head: HeaderMap) -> Response {
    let accepted = head.get(ACCEPT).map_or(&b""[..], HeaderValue::as_bytes);
    if accepted.windows(CONTENT_OF_PAGE.len()).any(|it| it == CONTENT_OF_PAGE) {
        return ([(VARY, "Accept")], Redirect::to("/console")).into_response();
    }
    let text = "use POST to send a command, or open /console in a browser";
    Problem::wrong_method(text, "POST").into_response()
}

const CONTENT_OF_PAGE: &[u8] = b"text/html";

fn serve(name: &str, head: &HeaderMap) -> Response {
    let generated = (name == MEANINGS_NAME).then(|| File { name: MEANINGS_NAME, text: &MEANINGS });
    let Some(file) = FILES.iter().find(|file| file.name == name).or(generated.as_ref()) else {
        return Problem::new(StatusCode::NOT_FOUND, "the console has no such file").into_response();
    };
    // The tag is weak because the same text may be sent compressed.
    let tag = format!("W/{}", tag_of(file.text.as_bytes()));
    let is_compressible = compression::applies_to(content_type(file.name), file.text.len());
    let vary = is_compressible.then_some([(VARY, "Accept-Encoding")]);
    let common = [
        // A browser revalidates the file each time, because the server may have been upgraded.
        (CACHE_CONTROL, HeaderValue::from_static("no-cache")),
        (CONTENT_SECURITY_POLICY, POLICY),
        (CONTENT_TYPE, HeaderValue::from_static(content_type(file.name))),
        (ETAG, HeaderValue::from_str(&tag).expect("hexadecimal digits")),
        (REFERRER_POLICY, HeaderValue::from_static("no-referrer")),
        (X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff")),
    ];
    if is_cached(head, &tag) {
        (StatusCode::NOT_MODIFIED, vary, common, ()).into_response()
    } else {
        (vary, common, file.text).into_response()
    }
}

fn content_type(name: &str) -> &'static str {
    match name.rsplit('.').next() {
        Some("html") => "text/html; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("js") => "text/javascript; charset=utf-8",
        Some("json") => "application/json",
        Some("svg") => "image/svg+xml",
        _ => "text/plain; charset=utf-8",
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_file_of_the_console_is_built_in() {
        let directory = concat!(env!("CARGO_MANIFEST_DIR"), "/console");
        let names = std::fs::read_dir(directory).unwrap().map(|file| file.unwrap().file_name());
        let names: BTreeSet<String> = names.map(|name| name.into_string().unwrap()).collect();
        let built_in: BTreeSet<String> = FILES.iter().map(|file| file.name.to_owned()).collect();
        assert_eq!(names, built_in);
    }

    #[test]
    fn every_setting_has_its_description() {
        assert_eq!(serve(MEANINGS_NAME, &HeaderMap::new()).status(), StatusCode::OK);
        let meanings: BTreeMap<String, String> = serde_json::from_str(&MEANINGS).unwrap();
        assert!(all_rows().flat_map(names_of).all(|name| !meanings[name].is_empty()));
    }
}
