//! Packs the manual's site, as `make docs` builds it.

use std::path::Path;

use super::{Release, archive};
use crate::paths::Paths;
use crate::run::{self, Failure};

pub(super) fn pack(paths: &Paths, release: &Release, work: &Path) -> Result<(), Failure> {
    let name = format!("quorate-docs-v{}", release.version);
    let mut mkdocs = run::command(paths, "mkdocs", &["build", "--config-file=dev/site/mkdocs.yml", "--site-dir"]);
    mkdocs.arg(work.join(&name));
    run::run(mkdocs)?;
    archive::pack(paths, release, work, &name, &release.dir.join(format!("{name}.tar.gz")))
}
