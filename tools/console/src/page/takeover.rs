//! The Overview page's card for a takeover in progress.

use quorate_client::output::{Table, TakeoverStatus};

use crate::html::{Html, html};

pub(super) fn takeover(status: &TakeoverStatus) -> Html {
    let (stage, meaning) = status.stage();
    let Table { header, rows } = status.members();
    let row = |cells: &Vec<String>| {
        html!("<tr>{}</tr>", cells.iter().map(|cell| html!("<td>{}</td>", cell)).collect::<Html>())
    };
    html!(
        "<section class=\"card\"><header><h2>Takeover from etcd</h2><span class=\"badge accent\">{}</span></header>\
         <div class=\"body\"><p>{}</p><p><b>Data:</b> {}</p><p><b>Next:</b> {}</p></div><div class=\"scroll\"><table>\
         <thead><tr>{}</tr></thead><tbody>{}</tbody></table></div></section>",
        stage,
        meaning,
        status.comparison(),
        status.next_step(),
        header.iter().map(|name| html!("<th>{}</th>", *name)).collect::<Html>(),
        rows.iter().map(row).collect::<Html>()
    )
}
