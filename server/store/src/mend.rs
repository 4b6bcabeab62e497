//! The former entry points of the server, which correct nothing any more.

use std::path::Path;

use super::{Store, error::Error};

pub fn mend(_dir: &Path, _error: &Error) -> Result<bool, Error> {
    Ok(false)
}

impl Store {
    pub fn mend(&self, folder: &Path) -> Result<(), Error> {
        self.verify(folder)
    }
}
