//! The store in a local directory. The change of an owner needs root.

use std::fs;
use std::os::unix::fs::{MetadataExt, chown, symlink};

use trine_store::StoreUrl;

#[tokio::test]
#[ignore = "make test-all runs it"]
async fn what_root_writes_belongs_to_the_owner_of_the_directory() {
    let dir = tempfile::tempdir().unwrap();
    chown(&dir, Some(1234), Some(567)).unwrap();
    let bucket = dir.path().to_str().unwrap().parse::<StoreUrl>().unwrap().bucket().unwrap();
    bucket.create("c/holds/a", "a".into()).await.unwrap();
    for name in ["c", "c/holds", "c/holds/a"] {
        let about = fs::metadata(dir.path().join(name)).unwrap();
        assert_eq!((about.uid(), about.gid()), (1234, 567), "{name}");
    }
}

#[tokio::test]
#[ignore = "make test-all runs it"]
async fn a_file_that_may_not_be_examined_fails_the_listing() {
    let dir = tempfile::tempdir().unwrap();
    let bucket = dir.path().to_str().unwrap().parse::<StoreUrl>().unwrap().bucket().unwrap();
    bucket.create("log/3", "a".into()).await.unwrap();
    fs::write(dir.path().join("log/4#1"), "an upload").unwrap();
    symlink("1", dir.path().join("log/1")).unwrap();
    assert_eq!(bucket.list("log", "log/2").await.unwrap().len(), 1);
    bucket.list("log", "").await.unwrap_err();
}
