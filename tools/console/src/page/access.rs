//! The Access page: users, roles and a permission check.

use quorate_client::key_range::KeyRange;
use quorate_proto::authpb::Permission;
use quorate_proto::authpb::permission::Type;

use super::components::{command, note};
use crate::html::{Html, html};
use crate::link::Link;
use crate::read::accounts::{Accounts, NamePage};
use crate::read::permissions::{Grant, Operation, Permissions, ROOT, covering};
use crate::text;

/// Maximum number of user names offered for autocompletion.
const SUGGESTIONS_MAX: usize = 1000;

/// A check of whether a user may read or write a key.
pub(crate) struct PermissionCheck<'a> {
    pub user: &'a str,
    pub key: &'a [u8],
    /// Whether `key` is a prefix.
    pub is_prefix: bool,
    pub permissions: Result<Permissions, String>,
}

/// Returns the page. `accounts` is an error if the console's user may not read them.
pub(crate) fn access(accounts: &Result<Accounts, String>, check: Option<&PermissionCheck<'_>>) -> Html {
    let lists = match accounts {
        Ok(accounts) => lists(accounts),
        Err(error) => {
            let hint = if error.contains("permission denied") { ". Only root may list them." } else { "" };
            note("warn", "Users and roles can't be listed", &format!("{error}{hint}"))
        }
    };
    html!(
        "<div class=\"head\"><h1>Access</h1></div>{}{}{}",
        form(accounts.as_ref().ok(), check),
        check.map(check_result),
        lists
    )
}

fn form(accounts: Option<&Accounts>, check: Option<&PermissionCheck<'_>>) -> Html {
    let users = accounts.map(|accounts| &accounts.users.names[..]).unwrap_or_default();
    let users = users.iter().take(SUGGESTIONS_MAX).map(|name| html!("<option value=\"{}\">", name));
    let is_prefix = check.is_some_and(|check| check.is_prefix).then(|| html!(" checked"));
    html!(
        "<section class=\"card\"><header><h2>Check permissions</h2></header><form class=\"body row\" \
         action=\"access\"><input name=\"user\" list=\"users\" value=\"{}\" placeholder=\"user\" aria-label=\"User\" \
         required data-search><datalist id=\"users\">{}</datalist><input class=\"mono wide-field\" name=\"key\" \
         value=\"{}\" placeholder=\"key\" aria-label=\"Key\" spellcheck=\"false\" autocomplete=\"off\"><label \
         class=\"check\"><input type=\"checkbox\" name=\"prefix\" value=\"1\"{}>as prefix</label>\
         <button \
         name=\"escaped\" value=\"1\">Check</button></form></section>",
        check.map(|check| check.user),
        users.collect::<Html>(),
        check.map(|check| text::key(check.key)),
        is_prefix
    )
}

fn check_result(check: &PermissionCheck<'_>) -> Html {
    let permissions = match &check.permissions {
        Ok(permissions) => permissions,
        Err(error) => return note("bad", "Permission check failed", error),
    };
    let key = bytes::Bytes::copy_from_slice(check.key);
    let range = if check.is_prefix { KeyRange::with_prefix(key) } else { KeyRange::single(key) };
    let line = |operation: Operation, verb: &str| {
        let reason = match permissions {
            Permissions::Unrestricted => Some(format!("via role {ROOT}, or because authentication is disabled")),
            Permissions::Unknown => None,
            Permissions::Granted(grants) => covering(grants, operation, &range).map(|used| granting_roles(&used)),
        };
        match reason {
            Some(reason) => html!("<li><b class=\"good\">may {}</b> {}</li>", verb, reason),
            None => html!("<li><b class=\"bad\">may not {}</b></li>", verb),
        }
    };
    html!(
        "<section class=\"note\" role=\"status\"><h2>{} and {}{}</h2><ul>{}{}</ul></section>",
        check.user,
        text::key(check.key),
        if check.is_prefix { "…" } else { "" },
        line(Operation::Read, "read"),
        line(Operation::Write, "write")
    )
}

fn granting_roles(grants: &[&Grant]) -> String {
    let mut roles: Vec<&str> = grants.iter().map(|grant| grant.role.as_str()).collect();
    roles.dedup();
    format!("via role {}", roles.join(", "))
}

fn lists(accounts: &Accounts) -> Html {
    let off = (!accounts.is_enabled).then(|| {
        let explanation = "Any client that can connect has full access. Users and roles take effect with \
                           etcdctl auth enable.";
        note("warn", "Authentication is disabled", explanation)
    });
    let Accounts { users, roles, is_enabled: _ } = accounts;
    let badge = |role: &String| html!("<span class=\"badge\">{}</span> ", role);
    html!(
        "{}{}{}{}",
        off,
        table("user", users, badge, |first| page_link(first, &roles.first)),
        table("role", roles, permission, |first| page_link(&users.first, first)),
        command("etcdctl user add NAME")
    )
}

/// Returns the link to the page whose lists start at `user` and `role`.
fn page_link(user: &str, role: &str) -> Link {
    let given = [("users", user), ("roles", role)].into_iter().filter(|(_, first)| !first.is_empty());
    given.fold(Link::to("access"), |link, (name, first)| link.with(name, first))
}

/// Renders a page of users or roles. `to` returns the link to the page that starts at a given name.
fn table<T>(noun: &str, part: &NamePage<T>, show: impl Fn(&T) -> Html, to: impl Fn(&str) -> Link) -> Html {
    let row = |(name, items): &(String, Vec<T>)| {
        html!("<tr><td><b>{}</b></td><td>{}</td></tr>", name, items.iter().map(&show).collect::<Html>())
    };
    let link = |name: &str, first: &str| html!("<a class=\"button\" href=\"{}\">{}</a>", to(first), name);
    let first = (!part.first.is_empty()).then(|| link("First page", ""));
    let next = part.next_page().map(|next| link("Next page", next));
    let pages = (first.is_some() || next.is_some())
        .then(|| html!("<nav class=\"row\" aria-label=\"More pages\">{}{}</nav>", first, next));
    html!(
        "<section class=\"card\"><header><h2>{}</h2></header><div class=\"scroll\"><table><tbody>{}</tbody></table>\
         </div>{}</section>",
        text::counted(part.names.len(), noun),
        part.rows.iter().map(row).collect::<Html>(),
        pages
    )
}

fn permission(permission: &Permission) -> Html {
    let kind = match permission.perm_type() {
        Type::Read => "read",
        Type::Write => "write",
        Type::Readwrite => "read and write",
    };
    let key = text::key(&permission.key);
    let keys = match &permission.range_end[..] {
        b"" => key,
        b"\0" if *permission.key == *b"\0" || permission.key.is_empty() => "all keys".to_owned(),
        b"\0" => format!("{key} and all keys after it"),
        end if *end == *quorate_format::prefix_end(&permission.key) => format!("{key}…"),
        end => format!("{key} up to {}", text::key(end)),
    };
    html!("<div>{} <span class=\"key\">{}</span></div>", kind, keys)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn allowed(kind: Type, key: &'static str, range_end: &'static str) -> Permission {
        Permission { perm_type: kind.into(), key: key.into(), range_end: range_end.into() }
    }

    #[test]
    fn permission_check_names_granting_role() {
        let grants = vec![Grant::new("reader", &allowed(Type::Read, "/a/", "/a0"))];
        let check = PermissionCheck {
            user: "alice",
            key: b"/a/",
            is_prefix: true,
            permissions: Ok(Permissions::Granted(grants)),
        };
        let page = access(&Err("permission denied".to_owned()), Some(&check)).into_string();
        assert!(page.contains("may read</b> via role reader") && page.contains("may not write"), "{page}");
        assert!(page.contains("permission denied") && page.contains(" checked>"));
    }

    #[test]
    fn paginating_user_list_keeps_current_page_of_role_list() {
        let names = (0..120).map(|number| format!("u{number:03}")).collect();
        let users =
            NamePage { names, first: "u050".to_owned(), rows: vec![("u050".to_owned(), vec!["<admin>".to_owned()])] };
        let roles = NamePage { names: vec!["<admin>".to_owned()], first: "<a".to_owned(), rows: Vec::new() };
        let page = access(&Ok(Accounts { is_enabled: true, users, roles }), None).into_string();
        for text in [
            "<h2>120 users</h2>",
            "<h2>1 role</h2>",
            "<b>u050</b></td><td><span class=\"badge\">&lt;admin&gt;</span>",
            "href=\"access?roles=%3Ca\">First page",
            "href=\"access?users=u100&amp;roles=%3Ca\">Next page",
            "<option value=\"u119\">",
        ] {
            assert!(page.contains(text), "{text}: {page}");
        }
    }

    #[test]
    fn permission_shows_type_and_key_range() {
        for (given, words) in [
            (allowed(Type::Read, "a", ""), "read <span class=\"key\">a<"),
            (allowed(Type::Write, "/a/", "/a0"), "write <span class=\"key\">/a/…<"),
            (allowed(Type::Readwrite, "\0", "\0"), "read and write <span class=\"key\">all keys<"),
            (allowed(Type::Read, "a", "c"), ">a up to c<"),
        ] {
            let rendered = permission(&given).into_string();
            assert!(rendered.contains(words), "{rendered}");
        }
    }
}
