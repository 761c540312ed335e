//! The files of the web console. The API serves them to everybody, so they contain no data of a cluster.
//!
//! `scripts/build/console.sh` builds them from `web/`. The built files are in the repository, so that trine
//! can be built without Node.js.

/// A file of the console.
#[derive(Clone, Copy, Debug)]
pub struct File {
    /// The path in the URL. `/` is the page itself.
    pub path: &'static str,
    /// The media type, for the header `Content-Type`.
    pub media_type: &'static str,
    /// The content.
    pub content: &'static [u8],
    /// A text that changes with the content, for the header `ETag`.
    pub etag: &'static str,
}

/// A hash of all files together: they change together.
const ETAG: &str = include_str!("../dist/etag");

/// All files of the console.
pub static FILES: &[File] = &[
    File {
        path: "/",
        media_type: "text/html; charset=utf-8",
        content: include_bytes!("../dist/index.html"),
        etag: ETAG,
    },
    File {
        path: "/assets/app.js",
        media_type: "text/javascript; charset=utf-8",
        content: include_bytes!("../dist/app.js"),
        etag: ETAG,
    },
    File {
        path: "/assets/app.css",
        media_type: "text/css; charset=utf-8",
        content: include_bytes!("../dist/app.css"),
        etag: ETAG,
    },
    File {
        path: "/assets/icon.svg",
        media_type: "image/svg+xml",
        content: include_bytes!("../dist/icon.svg"),
        etag: ETAG,
    },
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_page_refers_to_the_other_files() {
        let page = String::from_utf8_lossy(FILES[0].content);
        let (_, rest) = page.split_once("<head>").unwrap();
        let named: Vec<&str> =
            rest.split('"').filter(|text| text.starts_with('/') || text.contains("://")).collect();
        assert_eq!(named.len(), FILES.len() - 1, "{named:?}");
        assert!(FILES.iter().skip(1).all(|file| named.contains(&file.path)), "{named:?}");
        assert!(ETAG.len() == 16 && ETAG.chars().all(|c| c.is_ascii_hexdigit()), "{ETAG}");
    }
}
