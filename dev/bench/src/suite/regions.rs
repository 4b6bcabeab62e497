//! The generated regions of a page. Each lies between the lines `<!-- NAME -->` and `<!-- end -->`, as on the
//! compatibility page.

use quorate_e2e::Error;

const END: &str = "<!-- end -->";

/// Returns the page with `text` as the content of a region.
pub fn replace(page: &str, name: &str, text: &str) -> Result<String, Error> {
    let (before, after) = split(page, name)?;
    Ok(format!("{before}{}{text}{END}{after}", start(name)))
}

/// Returns a link to the section that contains a region.
pub fn link(page: &str, name: &str) -> Result<String, Error> {
    let (before, _) = split(page, name)?;
    let heading = before.lines().rfind(|line| line.starts_with('#')).unwrap_or_default();
    let title = heading.trim_start_matches('#').trim();
    let mut anchor = title.to_lowercase().replace(' ', "-");
    anchor.retain(|char| char.is_alphanumeric() || char == '-');
    Ok(format!("[{title}](#{anchor})"))
}

fn start(name: &str) -> String {
    format!("<!-- {name} -->\n")
}

/// Returns the text before and after a region and its markers.
fn split<'a>(page: &'a str, name: &str) -> Result<(&'a str, &'a str), Error> {
    let broken =
        |detail: &str| Error::Unexpected { what: format!("the region <!-- {name} -->"), detail: detail.into() };
    let (before, rest) = page.split_once(&start(name)).ok_or_else(|| broken("the page lacks it"))?;
    if rest.contains(&start(name)) {
        return Err(broken("the page has it twice"));
    }
    // The end of the next region would take the text in between with it.
    let (_, after) =
        rest.split_once(END).filter(|(old, _)| !old.contains("<!--")).ok_or_else(|| broken("it has no end"))?;
    Ok((before, after))
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAGE: &str =
        "# Page\n<!-- a -->\nold\n<!-- end -->\n## Backup, restore (S3)\nkept\n<!-- a-b -->\n<!-- end -->\nlast\n";

    #[test]
    fn replacement_changes_only_its_region() {
        let once = replace(PAGE, "a", "new\n").unwrap();
        assert_eq!(once, PAGE.replace("old", "new"));
        assert_eq!(replace(&once, "a", "new\n").unwrap(), once);
        assert_eq!(replace(PAGE, "a-b", "new\n").unwrap(), PAGE.replace("a-b -->\n", "a-b -->\nnew\n"));
    }

    #[test]
    fn missing_repeated_or_unclosed_region_is_rejected() {
        assert!(replace(PAGE, "b", "").is_err());
        assert!(replace(&PAGE.repeat(2), "a", "").is_err());
        assert!(replace(&PAGE.replacen(END, "", 1), "a", "").is_err());
        assert!(replace("<!-- a -->\nold\n", "a", "").is_err());
    }

    #[test]
    fn link_names_heading_above_region() {
        assert_eq!(link(PAGE, "a-b").unwrap(), "[Backup, restore (S3)](#backup-restore-s3)");
    }
}
