//! Services with the same image and data of their own are updated one at a time.

use wharfie_model::rollout::RolloutPhase;

use super::fleet::{Fate, Fleet};
use crate::control_plane::command::DeployOptions;

const NAMES: [&str; 3] = ["a", "b", "c"];

/// Updates a stack from `v1` to `v2`, and returns the most services that were down at once.
fn most_down(fleet: &mut Fleet, file: &str) -> usize {
    fleet.up(&file.replace("IMAGE", "v1"));
    fleet.run(30);
    fleet.deploy(&file.replace("IMAGE", "v2"), DeployOptions::default());
    let mut most = 0;
    for _ in 0..300 {
        if !fleet.turn() {
            fleet.now = fleet.wake_at.unwrap_or(fleet.now);
        }
        let down = NAMES.iter().filter(|name| fleet.serving(name).is_empty());
        most = most.max(down.count());
    }
    most
}

#[test]
fn only_services_with_data_of_their_own_wait_for_each_other() {
    for (file, expected) in [
        ("a IMAGE volume a\nb IMAGE volume b\nc IMAGE writes /c", 1),
        // The order of the names contradicts the dependency.
        (
            "a IMAGE volume a needs c:started\nb IMAGE volume b\nc IMAGE volume c",
            1,
        ),
        (
            "a IMAGE volume all\nb IMAGE volume all\nc IMAGE volume all",
            3,
        ),
        ("a aIMAGE volume a\nb bIMAGE volume b\nc cIMAGE volume c", 3),
    ] {
        let mut fleet = Fleet::new("n1\nn2");
        assert_eq!(most_down(&mut fleet, file), expected, "{file}");
        for name in NAMES {
            assert!(fleet.serving(name).ends_with("v2"), "{}", fleet.details());
        }
    }
}

#[test]
fn a_version_that_fails_takes_down_only_the_first_member() {
    let mut fleet = Fleet::new("n1");
    fleet.fates.insert("v2".into(), Fate::Crashes);
    let file = "a IMAGE volume a\nb IMAGE volume b\nc IMAGE volume c";
    assert_eq!(most_down(&mut fleet, file), 1);
    assert_eq!(fleet.rollout("c").phase, RolloutPhase::Paused);
    let reason = fleet.rollout("c").reason.to_string();
    assert!(reason.contains("which runs the same image"), "{reason}");
    fleet.up(&file.replace("IMAGE", "v3"));
    fleet.run(30);
    assert_eq!(NAMES.map(|name| fleet.serving(name)), ["1:v3"; 3]);
}
