//! `etcdctl user`

use std::io::{self, BufRead};

use quorate_client::failure::Failure;
use quorate_client::output::{AuthChange, Role, User as UserReply, write_line};
use quorate_client::{self as client, go};
use quorate_proto::authpb::UserAddOptions;
use quorate_proto::etcdserverpb::{
    AuthRoleGetRequest, AuthUserAddRequest, AuthUserChangePasswordRequest, AuthUserDeleteRequest, AuthUserGetRequest,
    AuthUserGrantRoleRequest, AuthUserListRequest, AuthUserRevokeRoleRequest,
};

use crate::command::Setup;

#[derive(clap::Subcommand, Clone, Debug)]
pub(crate) enum User {
    /// Adds a new user
    Add(Add),
    /// Deletes a user
    Delete {
        #[arg(value_name = "NAME")]
        args: Vec<String>,
    },
    /// Gets detailed information of a user
    Get {
        /// Show permissions of roles granted to the user
        #[arg(long)]
        detail: bool,
        #[arg(value_name = "NAME")]
        args: Vec<String>,
    },
    /// Lists all users
    List {
        #[arg(hide = true)]
        args: Vec<String>,
    },
    /// Changes password of user
    Passwd {
        #[command(flatten)]
        input: PasswordInput,
        #[arg(value_name = "NAME")]
        args: Vec<String>,
    },
    /// Grants a role to a user
    GrantRole {
        #[arg(value_name = "NAME ROLE")]
        args: Vec<String>,
    },
    /// Revokes a role from a user
    RevokeRole {
        #[arg(value_name = "NAME ROLE")]
        args: Vec<String>,
    },
}

#[derive(clap::Args, Clone, Debug)]
pub(crate) struct Add {
    #[command(flatten)]
    input: PasswordInput,
    /// Supply password from the command line flag
    #[arg(long, default_value = "", hide_default_value = true, value_name = "TEXT")]
    new_user_password: String,
    /// Create a user without password (CN based auth only)
    #[arg(long)]
    no_password: bool,
    #[arg(value_name = "NAME[:PASSWORD]")]
    args: Vec<String>,
}

/// How to read a password.
#[derive(clap::Args, Clone, Copy, Debug)]
pub(crate) struct PasswordInput {
    /// Prompt for the password twice. If false, read the first line of standard input instead
    #[arg(long, action = clap::ArgAction::Set, default_value = "true", num_args = 0..=1, require_equals = true,
          default_missing_value = "true", value_name = "BOOL", value_parser = go::parse_bool)]
    interactive: bool,
}

impl User {
    pub(crate) async fn run(self, setup: Setup) -> Result<(), Failure> {
        let (session, done, header) = match self {
            User::Add(add) => return add.run(setup).await,
            User::Get { detail, args } => return get(setup, user_name(&args, "user get")?, detail).await,
            User::List { args } => {
                if !args.is_empty() {
                    return Err(Failure::bad_args("user list command requires no arguments"));
                }
                let (session, mut client) = setup.open().await?;
                return session.output.print(&client.call(AuthUserListRequest {}).await?);
            }
            User::Delete { args } => {
                let name = user_name(&args, "user delete")?;
                let (session, mut client) = setup.open().await?;
                let response = client.call(AuthUserDeleteRequest { name: name.clone() }).await?;
                (session, format!("User {name} deleted"), response.header)
            }
            User::Passwd { input, args } => {
                let name = user_name(&args, "user passwd")?.clone();
                let password = input.read_password(&name)?;
                let request = AuthUserChangePasswordRequest { name, password, ..Default::default() };
                let (session, mut client) = setup.open().await?;
                (session, "Password updated".to_owned(), client.call(request).await?.header)
            }
            User::GrantRole { args } => {
                let [user, role] =
                    user_and_role(args, "user grant command requires user name and role name as its argument")?;
                let done = format!("Role {role} is granted to user {user}");
                let (session, mut client) = setup.open().await?;
                (session, done, client.call(AuthUserGrantRoleRequest { user, role }).await?.header)
            }
            User::RevokeRole { args } => {
                let [name, role] =
                    user_and_role(args, "user revoke-role requires user name and role name as its argument")?;
                let done = format!("Role {role} is revoked from user {name}");
                let (session, mut client) = setup.open().await?;
                (session, done, client.call(AuthUserRevokeRoleRequest { name, role }).await?.header)
            }
        };
        session.output.print(&AuthChange { done, header })
    }
}

fn user_name<'a>(args: &'a [String], command: &str) -> Result<&'a String, Failure> {
    match args {
        [name] => Ok(name),
        _ => Err(Failure::bad_args(format!("{command} command requires user name as its argument"))),
    }
}

fn user_and_role(args: Vec<String>, missing: &str) -> Result<[String; 2], Failure> {
    args.try_into().map_err(|_| Failure::bad_args(missing))
}

async fn get(setup: Setup, name: &str, detail: bool) -> Result<(), Failure> {
    let (session, mut client) = setup.open().await?;
    let response = client.call(AuthUserGetRequest { name: name.to_owned() }).await?;
    if !detail {
        return session.output.print(&UserReply { name: name.to_owned(), response });
    }
    write_line(&format!("User: {name}"))?;
    for role in response.roles {
        write_line("")?;
        let response = client.call(AuthRoleGetRequest { role: role.clone() }).await?;
        session.output.print(&Role { name: role, response })?;
    }
    Ok(())
}

impl Add {
    async fn run(self, setup: Setup) -> Result<(), Failure> {
        let argument = user_name(&self.args, "user add")?;
        let (name, password) = self.name_and_password(argument)?;
        let request = AuthUserAddRequest {
            name: name.clone(),
            password,
            options: Some(UserAddOptions { no_password: self.no_password }),
            ..Default::default()
        };
        let (session, mut client) = setup.open().await?;
        let header = client.call(request).await?.header;
        session.output.print(&AuthChange { done: format!("User {name} created"), header })
    }

    fn name_and_password(&self, argument: &str) -> Result<(String, String), Failure> {
        if self.no_password {
            return Ok((argument.to_owned(), String::new()));
        }
        if !self.new_user_password.is_empty() {
            return Ok((argument.to_owned(), self.new_user_password.clone()));
        }
        match argument.split_once(':') {
            Some(("", _)) => Err(Failure::bad_args("empty user name is not allowed")),
            Some((name, password)) => Ok((name.to_owned(), password.to_owned())),
            None => Ok((argument.to_owned(), self.input.read_password(argument)?)),
        }
    }
}

impl PasswordInput {
    fn read_password(self, name: &str) -> Result<String, Failure> {
        let failed = |error: io::Error| Failure::bad_args(format!("failed to ask password: {error}"));
        if !self.interactive {
            let mut line = String::new();
            io::stdin().lock().read_line(&mut line).map_err(failed)?;
            return Ok(client::trim_password(&line));
        }
        let password = client::prompt_password(&format!("Password of {name}: ")).map_err(failed)?;
        if password.is_empty() {
            return Err(Failure::bad_args("empty password"));
        }
        let confirm_prompt = format!("Type password of {name} again for confirmation: ");
        if client::prompt_password(&confirm_prompt).map_err(failed)? != password {
            return Err(Failure::bad_args("given passwords are different"));
        }
        Ok(password)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(argument: &str, new_user_password: &str, no_password: bool) -> Option<(String, String)> {
        let input = PasswordInput { interactive: true };
        let add = Add { input, new_user_password: new_user_password.to_owned(), no_password, args: Vec::new() };
        add.name_and_password(argument).ok()
    }

    #[test]
    fn user_add_splits_name_at_colon_unless_password_flag_is_set() {
        let user = |name: &str, password: &str| Some((name.to_owned(), password.to_owned()));
        assert_eq!(parse("a:b:c", "", false), user("a", "b:c"));
        assert_eq!(parse("a:b", "p", false), user("a:b", "p"));
        assert_eq!(parse("a:b", "p", true), user("a:b", ""));
        assert_eq!(parse(":b", "", false), None);
    }
}
