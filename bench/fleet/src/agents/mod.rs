//! Worker process, which runs the same [`applications`] on [`hollow`] or [`real`] agents.

mod applications;
mod clock;
mod hollow;
mod interface;
mod real;

use std::path::Path;
use std::sync::Arc;

use anyhow::Result;
use tokio::net::UnixStream;

use self::applications::{Applications, Shared};
use self::hollow::HollowAgents;
use self::interface::Agent;
use self::real::RealAgent;
use crate::control::{Assignment, Channel, Command, Status};
use crate::http::Api;
use crate::layout::resolved_services;

/// Executes the commands of the main process until that process ends.
pub async fn run_worker(socket: &Path) -> Result<()> {
    let mut channel = Channel::new(UnixStream::connect(socket).await?);
    let Assignment { layout, agents, workers, dilates_time } = channel.receive().await?;
    if dilates_time {
        clock::dilate();
    }
    let started = tokio::time::Instant::now();
    let mut waiting = agents.into_iter().peekable();
    let mut hollow = HollowAgents::new(&layout)?;
    let shared = Arc::new(Shared::new(workers));
    let mut running: Vec<Arc<Applications>> = Vec::new();
    loop {
        match channel.receive().await? {
            Command::StartAgents(count) => {
                while let Some(number) = waiting.next_if(|number| *number < count) {
                    let agent: Box<dyn Agent> = if layout.is_real {
                        Box::new(RealAgent(Api::new(
                            layout.agent_ip(number),
                            &layout.token(number),
                        )))
                    } else {
                        Box::new(hollow.start(number).await?)
                    };
                    running.push(Applications::register(number, agent, shared.clone()));
                }
            }
            Command::StartApplications => {
                let services = layout.services();
                for applications in &running {
                    let watched = layout.watched_service(applications.number);
                    let resolved = resolved_services(applications.number, &services);
                    tokio::spawn(applications.clone().run(watched, resolved));
                }
            }
            Command::Rollout(time) => running.iter().for_each(|it| it.roll_out(time)),
            Command::Servers(servers) => hollow.update_servers(&servers)?,
            Command::Restored => hollow.announce_restore(),
            Command::Report { generation } => {
                let current = running.iter().filter(|it| it.is_current(generation)).count();
                channel
                    .send(&Status {
                        current,
                        clock: started.elapsed(),
                        incidents: shared.take_incidents(),
                    })
                    .await?;
            }
        }
    }
}
