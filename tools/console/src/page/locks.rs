//! The Locks page: the holder and waiters of each lock or election.

use quorate_proto::mvccpb::KeyValue;

use super::components::{command, note, remarks};
use crate::command::for_key;
use crate::html::{Html, html};
use crate::link::Link;
use crate::read::holders::Holders;
use crate::read::locks::{Lock, Locks};
use crate::text;

/// Renders the page. `name` is the search term.
pub(crate) fn locks(locks: &Locks, holders: &Holders, name: &[u8]) -> Html {
    let truncated = locks
        .is_truncated
        .then(|| html!("<p class=\"muted\">There are too many leases to scan. Search for the name of a lock.</p>"));
    let empty = locks.locks.is_empty().then(|| {
        html!(
            "<section class=\"card\"><p class=\"empty\">No client holds a lock or leads an election \
             here.</p></section>"
        )
    });
    let cards: Html = locks.locks.iter().map(|found| lock(found, holders)).collect();
    with_search(html!("{}{}{}{}", truncated, cards, empty, remarks(&holders.remark)), name)
}

/// Renders the permission-denied page.
pub(crate) fn denied(name: &[u8]) -> Html {
    let heading = if name.is_empty() { "You may not read all locks" } else { "You may not read this lock" };
    with_search(note("warn", heading, "Search for the name of a lock whose keys you may read."), name)
}

/// Renders only the search, because discovering locks reads leases, which needs a leader.
pub(crate) fn search_only() -> Html {
    with_search(note("", "Locks can't be listed without quorum", "Search for the name of a lock."), b"")
}

/// Adds the title, the search and the command to the content of the page.
fn with_search(content: Html, name: &[u8]) -> Html {
    let example = if name.is_empty() { &b"NAME"[..] } else { name };
    html!(
        "<div class=\"head\"><div><h1>Locks and elections</h1><p class=\"muted\">The key with the lowest create \
         revision holds the lock or leads the election.</p></div></div><form class=\"search\" role=\"search\" \
         action=\"locks\"><input type=\"search\" name=\"name\" value=\"{}\" placeholder=\"name of a lock or an \
         election\" aria-label=\"Name of a lock or an election\" autocomplete=\"off\" spellcheck=\"false\" \
         data-search><button \
         name=\"escaped\" value=\"1\">Show</button></form>{}{}",
        text::key(name),
        content,
        for_key("lock", example).as_deref().map(command)
    )
}

fn lock(lock: &Lock, holders: &Holders) -> Html {
    if lock.is_too_large() {
        let title = format!("{}/ has {}", text::short_key(&lock.name), text::counted(lock.count, "key"));
        return note("warn", &title, "That is too many to sort safely. Search for the full name of a lock.");
    }
    let waiting = lock.count - 1;
    let waiting = if waiting > 0 { format!("{} waiting", text::grouped(waiting)) } else { "no waiters".to_owned() };
    html!(
        "<section class=\"card\"><header><h2 class=\"mono\"><a href=\"{}\">{}</a></h2><span class=\"muted\">{}</span>\
         </header><div class=\"scroll\"><table><tbody>{}</tbody></table></div></section>",
        Link::to("locks").with("name", &lock.name),
        text::short_key(&lock.name),
        waiting,
        lock.contenders.iter().enumerate().map(|(index, kv)| contender(index, kv, holders)).collect::<Html>()
    )
}

fn contender(index: usize, kv: &KeyValue, holders: &Holders) -> Html {
    let (class, state) = if index == 0 { ("badge accent", "holder") } else { ("badge", "waiter") };
    html!(
        "<tr><td class=\"nowrap\"><span class=\"{}\">{}</span></td><td class=\"key\"><b>{}</b><br>\
         <a href=\"{}\" data-row>{}</a>\
         </td><td><span class=\"value\">{}</span></td><td class=\"number wide\">since revision {}</td><td class=\"number\">\
         <a href=\"{}\">lease</a></td></tr>",
        class,
        state,
        holders.client(kv.lease),
        Link::to("key").with("key", &kv.key),
        text::short_key(&kv.key),
        text::truncated(&kv.value, 60),
        text::grouped(kv.create_revision),
        Link::to("leases").with("id", text::lease_id(kv.lease))
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_contender_is_shown_as_holder() {
        let kv = |key: &'static str, revision| KeyValue {
            key: key.into(),
            create_revision: revision,
            lease: 0x1f,
            value: "<host>".into(),
            ..Default::default()
        };
        let lock = Lock { name: "jobs".into(), contenders: vec![kv("jobs/1f", 5), kv("jobs/20", 9)], count: 2 };
        let page = locks(&Locks { locks: vec![lock], is_truncated: false }, &Holders::default(), b"").into_string();
        let holder = page.find("holder").unwrap();
        let waiting = page.find(">waiter<").unwrap();
        assert!(holder < page.find("jobs/1f").unwrap() && waiting > holder && waiting < page.rfind("jobs/20").unwrap());
        assert!(page.contains("1 waiting") && page.contains("&lt;host&gt;") && !page.contains("<host>"));
    }
}
