//! Tests the progress that an update shows.

use std::time::Duration;

use crate::control_plane::tests::world::World;
use crate::reconcile::rollout::progress;

#[test]
fn the_number_of_updated_containers_never_decreases() {
    for order in ["start-first", ""] {
        let mut world = World::new();
        let web = |version| format!("web {version} x3 one-by-one monitor 1 {order}");
        world.up(&web("v1")).unwrap();
        world.finish_update();
        world.up(&web("v2")).unwrap();
        let mut seen = vec![0];
        for _ in 0..200 {
            if !world.round() {
                world.wait(Duration::from_millis(500));
            }
            let state = world.plane.state();
            let service = state.service_named("shop", "web").unwrap();
            seen.push(progress(state, service).updated);
        }
        assert!(seen.is_sorted(), "{order}: {seen:?}");
        assert_eq!(seen.last(), Some(&3), "{order}");
    }
}
