//! `etcdctl alarm`

use quorate_client::failure::Failure;
use quorate_client::{Client, Error};
use quorate_proto::etcdserverpb::alarm_request::AlarmAction;
use quorate_proto::etcdserverpb::{AlarmRequest, AlarmResponse};

use crate::command::Setup;

#[derive(clap::Subcommand, Clone, Debug)]
pub(crate) enum Alarm {
    /// Lists all alarms
    List(Arguments),
    /// Disarms all alarms
    Disarm(Arguments),
}

#[derive(clap::Args, Clone, Debug)]
pub(crate) struct Arguments {
    #[arg(hide = true)]
    args: Vec<String>,
}

impl Alarm {
    pub(crate) async fn run(self, setup: Setup) -> Result<(), Failure> {
        let (name, arguments) = match &self {
            Alarm::List(arguments) => ("list", arguments),
            Alarm::Disarm(arguments) => ("disarm", arguments),
        };
        if !arguments.args.is_empty() {
            return Err(Failure::bad_args(format!("alarm {name} command accepts no arguments")));
        }
        let (session, mut client) = setup.open().await?;
        let mut response = list(&mut client).await?;
        if matches!(self, Alarm::Disarm(_)) {
            response = disarm(&mut client, response).await?;
        }
        session.output.print(&response)
    }
}

/// Lists the alarms of all members.
pub(crate) async fn list(client: &mut Client) -> Result<AlarmResponse, Error> {
    client.call(AlarmRequest { action: AlarmAction::Get.into(), ..Default::default() }).await
}

/// Disarms each listed alarm and returns the disarmed alarms.
async fn disarm(client: &mut Client, raised: AlarmResponse) -> Result<AlarmResponse, Error> {
    let mut all = AlarmResponse::default();
    for alarm in raised.alarms {
        let action = AlarmAction::Deactivate.into();
        let response = client.call(AlarmRequest { action, member_id: alarm.member_id, alarm: alarm.alarm }).await?;
        all.alarms.extend(response.alarms);
    }
    Ok(all)
}
