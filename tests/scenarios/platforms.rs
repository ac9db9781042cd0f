//! Tests that services follow the platforms of their images. All hosts here have one architecture; the scheduler's
//! tests have mixed clusters.

use crate::support::{Host, image};

#[test]
fn a_service_waits_until_its_image_exists_for_a_node() {
    let host = Host::new();
    let archive = image("busybox");
    host.wharfie(&format!(
        "image import --platform linux/s390x {} app:1",
        archive.display()
    ))
    .succeeds();
    let file = host.project(
        "app",
        "services: {web: {image: 'app:1', init: true, command: sleep 1000000}}",
    );
    let up = format!("-f {} up -d --wait --wait-timeout 5", file.display());
    let reason = "for which the image does not exist";
    host.wharfie(&up).fails_with(1).says(reason);

    host.wharfie("image tag busybox:1.35 app:1").succeeds();
    host.wharfie(&format!("-f {} up -d --wait", file.display()))
        .succeeds();
    host.wharfie("-p app down -t0").succeeds();
    host.leaves_nothing();
}
