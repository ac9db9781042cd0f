use scheduler::status::RolloutStatus;
use wharfie_model::reason::ReasonCode;
use wharfie_model::time::Timestamp;

use super::*;
use crate::progress::tests::parse_stack;

#[track_caller]
fn check(goal: Goal, services: &[&str], shorthand: &str, expected: &str) {
    let services: Vec<String> = services.iter().map(|&name| name.to_owned()).collect();
    let convergence = match reached(&parse_stack(shorthand), &services, goal) {
        Convergence::Pending => "pending".to_owned(),
        Convergence::Reached => "reached".to_owned(),
        Convergence::Failed(names) => format!("failed: {}", names.join(", ")),
    };
    assert_eq!(convergence, expected);
}

#[test]
fn up_ends_when_all_services_have_started() {
    check(Goal::Started, &[], "web:starting/progressing", "pending");
    check(Goal::Started, &[], "web:running", "reached");
    check(
        Goal::Started,
        &[],
        "db:running! web:pending/waiting",
        "pending",
    );
    check(Goal::Started, &[], "job:complete", "reached");
}

#[test]
fn health_matters_only_for_the_goal_healthy() {
    check(Goal::Started, &[], "db:running!", "reached");
    check(Goal::Healthy, &[], "db:running!", "pending");
    check(Goal::Healthy, &[], "db:running+", "reached");
}

#[test]
fn services_out_of_scope_do_not_matter() {
    check(
        Goal::Started,
        &["web"],
        "db:starting/progressing web:running",
        "reached",
    );
}

#[test]
fn a_failed_service_ends_the_wait_for_all() {
    check(
        Goal::Started,
        &[],
        "db:failed/failed web:pending/waiting",
        "failed: db",
    );
}

fn rollout(phase: RolloutPhase) -> RolloutStatus {
    RolloutStatus {
        phase,
        reason: String::new(),
        is_paused_by_user: false,
        started_at: Timestamp::EPOCH,
        ended_at: None,
        updated: 0,
        total: 1,
        promoted_in: None,
        analysis: None,
        text: String::new(),
    }
}

/// Checks a failed `job` by the fault of its container and the phase of its rollout.
#[track_caller]
fn check_fault(goal: Goal, fault: Option<Fault>, phase: Option<RolloutPhase>, expected: &str) {
    let mut stack = parse_stack("job:failed/failed db:running");
    let job = stack
        .services
        .iter_mut()
        .find(|service| service.name == "job")
        .unwrap();
    job.wanted = 1;
    job.rollout = phase.map(rollout);
    job.containers[0].fault = fault;
    let convergence = match reached(&stack, &[], goal) {
        Convergence::Pending => "pending",
        Convergence::Reached => "reached",
        Convergence::Failed(_) => "failed",
    };
    assert_eq!(convergence, expected);
}

#[test]
fn a_program_that_exits_with_an_error_has_been_started() {
    let program = Some(Fault::Program);
    check_fault(Goal::Started, program, None, "reached");
    check_fault(Goal::Created, program, None, "reached");
    check_fault(Goal::Healthy, program, None, "failed");
    check_fault(Goal::Started, Some(Fault::Start), None, "failed");
    check_fault(Goal::Started, Some(Fault::Hook), None, "failed");
    check_fault(Goal::Started, None, None, "failed");
    let paused = Some(RolloutPhase::Paused);
    check_fault(Goal::Started, program, paused, "failed");
    let updating = Some(RolloutPhase::Updating);
    check_fault(Goal::Started, program, updating, "failed");
    let completed = Some(RolloutPhase::Completed);
    check_fault(Goal::Started, program, completed, "reached");
}

#[test]
fn create_waits_until_the_replaced_container_is_gone() {
    let judge = |state, desired| {
        let mut stack = parse_stack("web:ready.2/progressing");
        let web = &mut stack.services[0];
        web.wanted = 0;
        web.containers[0].desired = DesiredState::Ready;
        let mut old = parse_stack("web:running").services[0].containers[0].clone();
        (old.state, old.desired, old.current) = (state, desired, false);
        web.containers.push(old);
        reached(&stack, &[], Goal::Created)
    };
    for (state, desired) in [
        (TaskState::Running, DesiredState::Running),
        (TaskState::Running, DesiredState::Shutdown),
        (TaskState::Shutdown, DesiredState::Remove),
    ] {
        assert_eq!(judge(state, desired), Convergence::Pending);
    }
    // A completed migration is kept until its successor has completed.
    let kept = judge(TaskState::Complete, DesiredState::Shutdown);
    assert_eq!(kept, Convergence::Reached);
}

#[test]
fn removed_services_are_waited_for() {
    check(
        Goal::Started,
        &[],
        "web:running old:xrunning/removing",
        "pending",
    );
}

#[test]
fn stopped_means_that_no_container_runs() {
    assert_eq!(
        stopped(&parse_stack("web:shutdown db:running"), &[]),
        Convergence::Pending
    );
    assert_eq!(
        stopped(&parse_stack("web:shutdown db:running"), &["web".to_owned()]),
        Convergence::Reached
    );
}

#[test]
fn a_container_is_unplaced_only_if_no_other_one_could_make_room() {
    #[track_caller]
    fn check(shorthand: &str, expected: &[&str]) {
        assert_eq!(
            unplaced_services(&parse_stack(shorthand), &[]),
            expected,
            "{shorthand}"
        );
    }
    check("db:pending/progressing", &["db"]);
    check("db:pending/progressing web:pending/waiting", &["db"]);
    check("db:pending/progressing other:running", &["db"]);
    // The other container may free a port or memory.
    check("db:pending/progressing other:xrunning/removing", &[]);
    check("db:pending/progressing other:starting/progressing", &[]);
    check("db:preparing/progressing", &[]);
    check("web:pending/waiting db:running!", &[]);
}

#[test]
fn up_waits_for_a_node_that_restarts() {
    let mut stack = parse_stack("web:running/progressing");
    let waits = "for node b, which does not answer".to_owned();
    stack.services[0].containers[0].waits_for_node = Some(waits);
    assert_eq!(unplaced_timeout(&stack), DOWN_NODE_TIMEOUT);
}

#[test]
fn command_waits_for_dependents_that_restart() {
    let check = |shorthand: &str, expected: Convergence| {
        let mut stack = parse_stack(shorthand);
        for service in &mut stack.services {
            service.depends_on = match service.name.as_str() {
                "api" => vec!["db".to_owned()],
                "web" => vec!["api".to_owned()],
                _ => Vec::new(),
            };
        }
        let reached = dependents_started(&StackStatus::default(), &stack, &["db".to_owned()]);
        assert_eq!(reached, expected, "{shorthand}");
        let unchanged = dependents_started(&stack, &stack, &["db".to_owned()]);
        assert_eq!(unchanged, Convergence::Reached, "{shorthand}");
    };
    let others = "db:running api:running";
    let failed = Convergence::Failed(vec!["web".to_owned()]);
    check(
        &format!("{others} web:pending/waiting"),
        Convergence::Pending,
    );
    check(&format!("{others} web:pending/failed"), failed);
    check(
        &format!("{others} mail:pending/waiting"),
        Convergence::Reached,
    );
}

#[test]
fn an_update_that_another_command_stops_has_not_reached_its_goal() {
    let judge = |shorthand| {
        let mut stack = parse_stack(shorthand);
        stack.services[0].wanted = 0;
        stack.services[0].can_roll_back = true;
        reached(&stack, &[], Goal::Started)
    };
    assert_eq!(judge("web:running/progressing"), Convergence::Pending);
    let failed = Convergence::Failed(vec!["web".to_owned()]);
    assert_eq!(judge("web:shutdown"), failed);
}

#[test]
fn no_command_waits_for_a_kept_container_that_keeps_restarting() {
    let judge = |phase| {
        let mut stack = parse_stack("web:running/progressing");
        let mut old = parse_stack("web:assigned.2").services[0].containers[0].clone();
        old.current = false;
        old.restarted_after = Some("it exited with code 1".to_owned());
        let web = &mut stack.services[0];
        web.wanted = 2;
        web.containers.push(old);
        web.rollout = Some(rollout(phase));
        let convergence = reached(&stack, &[], Goal::Started);
        assert_eq!(settled(&stack, &[]), convergence);
        convergence
    };
    assert_eq!(judge(RolloutPhase::Canary), Convergence::Reached);
    assert_eq!(judge(RolloutPhase::Completed), Convergence::Reached);
    assert_eq!(judge(RolloutPhase::Updating), Convergence::Pending);
}

#[test]
fn up_waits_for_the_copy_of_a_volume() {
    let mut stack = parse_stack("db:pending/progressing");
    stack.services[0].containers[0].reason_code = Some(ReasonCode::VolumeBeingCopied);
    assert_eq!(unplaced_services(&stack, &[]), [""; 0]);
}
