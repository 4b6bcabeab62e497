//! Caches containerd's root directory after images have been imported. Importing takes almost half of the CPU time of
//! starting a Kubernetes cluster, so it is done once per set of images.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};
use std::process::Command;

use super::image::Image;
use crate::Error;
use crate::binaries::images_dir;
use crate::kubernetes::sandbox::run;

/// Shell script that locks the cache entry `$1` against other tests, and defines `copy`. Layers are immutable, so they
/// are hard-linked if possible. Databases are copied, because containerd modifies them in place.
const PRELUDE: &str = r#"
mkdir -p "$1"
exec 9<"$1"
flock 9
copy() {
  cp --archive --link "$1" "$2" 2>/dev/null || { rm -rf "$2"; cp --archive "$1" "$2"; }
  (cd "$1"; for database in */*.db; do cp --remove-destination "$database" "$2/$database"; done)
}
"#;
/// Shell script that restores containerd's root directory `$3` from the cache directory `$1`, if that has a copy for
/// the image hash `$2`.
const RESTORE: &str = r#"if [ -d "$1/$2" ]; then copy "$1/$2" "$3"; echo restored; fi"#;
/// Shell script that saves containerd's root directory `$3` in the cache directory `$1`, under the image hash `$2`. It
/// deletes the copies for other hashes, so that the cache doesn't grow with each build.
const SAVE: &str = r#"if [ ! -d "$1/$2" ]; then rm -rf "${1:?}"/*; copy "$3" "$1/new"; mv "$1/new" "$1/$2"; fi"#;

/// The cache's entry for a list of images.
pub(crate) struct Entry {
    dir: PathBuf,
    /// Hash of the archives' sizes and times, and of the images' names.
    version: String,
}

impl Entry {
    pub(crate) fn for_images(images: &[Image]) -> Result<Entry, Error> {
        let mut hash = DefaultHasher::new();
        for image in images {
            let archive = image.archive()?;
            let stamp = archive.metadata().and_then(|file| Ok((file.len(), file.modified()?)));
            (stamp.map_err(Error::io(format!("reading {}", archive.display())))?, image.aliases()).hash(&mut hash);
        }
        let names: Vec<String> = images.iter().map(|image| format!("{image:?}")).collect();
        Ok(Entry { dir: images_dir().join("imported").join(names.join("+")), version: format!("{:x}", hash.finish()) })
    }

    /// Creates containerd's directory `root` with the images. Returns false if the cache lacks them.
    pub(crate) fn restore(&self, root: &Path) -> Result<bool, Error> {
        Ok(self.run(RESTORE, root)?.contains("restored"))
    }

    /// Stores containerd's directory `root`. containerd must not be running.
    pub(crate) fn save(&self, root: &Path) -> Result<(), Error> {
        self.run(SAVE, root).map(drop)
    }

    fn run(&self, script: &str, root: &Path) -> Result<String, Error> {
        let mut command = Command::new("sh");
        command.args(["-ec", &format!("{PRELUDE}{script}"), "sh"]).arg(&self.dir).arg(&self.version).arg(root);
        run(command)
    }
}
