//! Tests of the supervisor, in simulated time.

use std::future::pending;

use castor_util::clock::timer_now;
use tokio::sync::mpsc;

use super::*;

fn new_supervisor() -> Supervisor {
    Supervisor::new(&Metrics::new(1).unwrap()).unwrap()
}

fn count_failures(tasks: &Supervisor, name: &str) -> u64 {
    tasks.0.failures.with_label_values(&[name]).get()
}

fn list_names(tasks: &Supervisor) -> Vec<&'static str> {
    tasks.list().iter().map(|status| status.task.name).collect()
}

/// With a paused clock, a sleep ends only when all tasks are idle.
async fn wait_until_idle() {
    sleep(Duration::from_millis(1)).await;
}

#[tokio::test(start_paused = true)]
async fn backoff_doubles_up_to_its_limit() {
    let tasks = new_supervisor();
    let (sender, mut starts) = mpsc::channel(1);
    let began = timer_now();

    tasks.spawn(Task::new("broken"), move |_| {
        sender.try_send(began.elapsed().as_millis()).unwrap();
        async { panic!("always") }
    });

    let mut previous = starts.recv().await.unwrap();
    for expected in [
        100, 200, 400, 800, 1600, 3200, 6400, 12800, 25600, 30000, 30000,
    ] {
        let start = starts.recv().await.unwrap();
        assert_eq!(start - previous, expected);
        previous = start;
    }
    assert_eq!(count_failures(&tasks, "broken"), 12);
    assert_eq!(tasks.failure(), None);
}

#[tokio::test(start_paused = true)]
async fn node_is_degraded_until_the_task_has_recovered() {
    let tasks = new_supervisor();
    tasks.spawn(Task::new("flaky").essential(), |run| async move {
        assert_eq!(run, TaskRun::Restart);
        pending().await
    });

    sleep(RECOVERY_TIME).await;
    assert!(tasks.0.degraded.lines()[0].contains("flaky"));
    assert_eq!(tasks.find_failing_essential().unwrap().restarts, 1);

    sleep(2 * MIN_BACKOFF).await;
    assert!(tasks.0.degraded.lines().is_empty());
    assert!(tasks.find_failing_essential().is_none());
}

#[tokio::test(start_paused = true)]
async fn return_is_a_failure_unless_the_task_is_finite_or_the_node_stops() {
    let tasks = new_supervisor();
    tasks.spawn(Task::new("finite").finite(), |_| async {});
    tasks.spawn(Task::new("endless").until_exit(), |_| async {});

    wait_until_idle().await;
    assert_eq!(list_names(&tasks), ["endless"]);

    tasks.begin_shutdown();
    sleep(MAX_BACKOFF).await;
    assert!(tasks.list().is_empty());
    assert_eq!(count_failures(&tasks, "finite"), 0);
    assert_eq!(count_failures(&tasks, "endless"), 1);
}

#[tokio::test(start_paused = true)]
async fn panic_of_a_task_that_runs_once_stops_the_node() {
    let tasks = new_supervisor();

    tasks.spawn_once(Task::new("done"), async {});
    tasks.spawn_once(Task::new("broken"), async { panic!("once") });

    let failure = tasks.wait_for_failure().await;
    assert_eq!(failure, TaskFailure::NotRestartable("broken"));
    assert_eq!(count_failures(&tasks, "broken"), 1);
}

#[tokio::test(start_paused = true)]
async fn tasks_end_at_their_stage() {
    let tasks = new_supervisor();
    let guard = tasks.guard();
    tasks.spawn(Task::new("early"), |_| pending());
    tasks.spawn(Task::new("late").until_exit(), |_| pending());

    tasks.begin_shutdown();
    wait_until_idle().await;
    assert_eq!(list_names(&tasks), ["late"]);

    drop(guard);
    wait_until_idle().await;
    assert!(tasks.list().is_empty());
}
