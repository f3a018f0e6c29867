//! An elector on kube-leader-election, which leaves the loop and its deadline to the program.
//! This one waits for the retry period, tries to renew until the renew deadline, and exits if that fails.

use std::collections::HashMap;
use std::convert::Infallible;
use std::error::Error;
use std::time::Duration;

use kube_leader_election::{LeaseLock, LeaseLockParams, LeaseLockResult};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{sleep, timeout};

fn log(identity: &str, event: &str) {
    let mut now = libc::timespec {
        tv_sec: 0,
        tv_nsec: 0,
    };
    // SAFETY: the pointer is valid. std::time::Instant does not reveal its value.
    unsafe { libc::clock_gettime(libc::CLOCK_MONOTONIC, &mut now) };
    let ns = now.tv_sec * 1_000_000_000 + now.tv_nsec;
    println!(
        "{}",
        serde_json::json!({"event": event, "identity": identity, "ns": ns, "detail": ""})
    );
}

async fn until_acquired(lock: &LeaseLock, period: Duration) {
    loop {
        match lock.try_acquire_or_renew().await {
            Ok(LeaseLockResult::Acquired(_)) => return,
            Ok(LeaseLockResult::NotAcquired(_)) => {}
            Err(error) => eprintln!("{error:?}"),
        }
        sleep(period).await;
    }
}

async fn lead(
    lock: &LeaseLock,
    identity: &str,
    deadline: Duration,
    period: Duration,
) -> Result<Infallible, &'static str> {
    until_acquired(lock, period).await;
    log(identity, "started");
    loop {
        sleep(period).await;
        timeout(deadline, until_acquired(lock, period))
            .await
            .map_err(|_| "leader election lost")?;
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let flags: HashMap<&str, &str> = arguments
        .chunks_exact(2)
        .map(|pair| (&*pair[0], &*pair[1]))
        .collect();
    let seconds = |flag, default| {
        flags
            .get(flag)
            .unwrap_or(&default)
            .parse()
            .map(Duration::from_secs)
    };
    let (deadline, period) = (
        seconds("--renew-deadline", "10")?,
        seconds("--retry-period", "2")?,
    );
    let (namespace, name) = flags["--lease"]
        .split_once('/')
        .ok_or("--lease must be NAMESPACE/NAME")?;
    let identity = flags["--identity"];

    let parameters = LeaseLockParams {
        holder_id: identity.into(),
        lease_name: name.into(),
        lease_ttl: seconds("--lease-duration", "15")?,
    };
    let lock = LeaseLock::new(kube::Client::try_default().await?, namespace, parameters);
    let mut terminated = signal(SignalKind::terminate())?;
    log(identity, "campaigning");
    let lost = tokio::select! {
        result = lead(&lock, identity, deadline, period) => result.err(),
        _ = terminated.recv() => None,
    };
    log(identity, "stopped");
    match lost {
        Some(why) => Err(why.into()),
        None => Ok(lock.step_down().await.map(drop)?),
    }
}
