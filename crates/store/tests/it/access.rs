//! The rules for clients that read replicas take from the store.

use trine_protocol::Epoch;
use trine_store::{AccessRules, PrimarySettings};

use crate::fixture::Fixture;

#[tokio::test]
async fn a_restore_gets_the_parameters_of_its_time_and_the_newest_rules() {
    let f = Fixture::new().await;
    let settings = |since, value: &str, requires_tls| {
        let parameters = [("work_mem".to_owned(), value.to_owned())].into();
        PrimarySettings { since: Some(since), parameters, requires_tls, ..Default::default() }
    };
    f.store.publish_settings(Epoch(1), &PrimarySettings::default()).await.unwrap();
    for published in [settings(10, "a", false), settings(20, "b", true), settings(30, "b", true)] {
        f.store.publish_settings(Epoch(2), &published).await.unwrap();
    }
    for (offset, since, value) in [(5, 10, "a"), (19, 10, "a"), (20, 20, "b"), (99, 20, "b")] {
        assert_eq!(f.store.settings_at(offset).await.unwrap(), Some(settings(since, value, true)));
    }
    assert!(f.store.access_rules().await.unwrap().unwrap().requires_tls);
}

#[tokio::test]
async fn the_newest_primary_decides_and_damage_never_brings_older_rules_back() {
    let f = Fixture::new().await;
    let [weak, strict] =
        [false, true].map(|requires_tls| PrimarySettings { requires_tls, ..Default::default() });
    let rules = Some(AccessRules { requires_tls: true, hba: Vec::new() });
    let names = || f.bucket.names().into_iter().filter(|name| name.contains("/access/")).collect::<Vec<_>>();
    assert_eq!(f.store.access_rules().await.unwrap(), None);
    for (epoch, settings) in [(1, &weak), (2, &weak), (3, &strict), (2, &weak), (4, &strict)] {
        f.store.publish_settings(Epoch(epoch), settings).await.unwrap();
    }
    assert_eq!((&f.store.access_rules().await.unwrap(), names().len()), (&rules, 2));

    let newest = names().pop().unwrap();
    f.bucket.state().objects.insert(newest, (vec![0; 99].into(), 0));
    assert!(f.store.access_rules().await.unwrap_err().is_damage());
    assert!(f.store.publish_settings(Epoch(2), &weak).await.unwrap_err().is_damage());
    f.store.publish_settings(Epoch(3), &strict).await.unwrap();
    assert_eq!(f.store.access_rules().await.unwrap(), rules);
}
