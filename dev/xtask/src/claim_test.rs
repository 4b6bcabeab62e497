//! Runs `scripts/claim-target` and cargo in small checkouts that share a target folder.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::files;
use crate::place::Place;

const FILES: [(&str, &str); 8] = [
    ("Cargo.toml", "[workspace]\nresolver = \"3\"\nmembers = [\"plain\", \"outside\", \"placed\"]\n"),
    ("plain/Cargo.toml", "[package]\nname = \"plain\"\nedition = \"2024\"\n"),
    ("plain/src/main.rs", r#"fn main() { print!("old") }"#),
    ("outside/Cargo.toml", "[package]\nname = \"outside\"\nedition = \"2024\"\n"),
    ("outside/src/main.rs", r#"fn main() { print!(include_str!("../../page")) }"#),
    ("placed/Cargo.toml", "[package]\nname = \"placed\"\nedition = \"2024\"\n"),
    ("placed/src/main.rs", r#"fn main() { print!(env!("CARGO_MANIFEST_DIR")) }"#),
    ("page", "old"),
];

/// Writes a checkout. In the file `changed`, the text `old` becomes `new`.
fn checkout(folder: &Path, name: &str, changed: &str) -> PathBuf {
    let root = folder.join(name);
    files::make_folder(&root.join(".cargo")).unwrap();
    for (file, text) in FILES {
        let path = root.join(file);
        files::make_folder(path.parent().unwrap()).unwrap();
        files::write(&path, if file == changed { text.replace("old", "new") } else { text.to_owned() }).unwrap();
    }
    root
}

/// Runs a command in a checkout. Returns all that it prints.
fn run(checkout: &Path, command: &mut Command) -> String {
    command.current_dir(checkout).env("CARGO_TARGET_DIR", checkout.with_file_name("target"));
    let output = command.env("ROCKSDB_LIB_DIR", "").env("ROCKSDB_STATIC", "1").output().unwrap();
    let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert!(output.status.success(), "{command:?}: {printed}");
    printed
}

/// Builds a checkout as `make` does. Returns cargo's messages, and what the three programs print.
fn build(checkout: &Path) -> (String, [String; 3]) {
    run(checkout, &mut Command::new(Place::find().unwrap().checkout.join("scripts/claim-target")));
    let messages = run(checkout, Command::new("cargo").args(["build", "--release", "--offline", "--color=never"]));
    let programs = ["plain", "outside", "placed"].map(|name| checkout.with_file_name("target/release").join(name));
    (messages, programs.map(|program| run(checkout, &mut Command::new(program))))
}

#[test]
fn another_checkout_compiles_what_differs_and_nothing_else() {
    let folder = tempfile::tempdir().unwrap();
    // All files are older than the first build, so their own times would never make cargo compile again.
    let [first, second, third, fourth] =
        [("first", ""), ("second", "page"), ("third", "plain/src/main.rs"), ("fourth", "")]
            .map(|(name, changed)| checkout(folder.path(), name, changed));
    let expected = |checkout: &Path, plain: &str, outside: &str| {
        [plain.to_owned(), outside.to_owned(), checkout.join("placed").display().to_string()]
    };
    assert_eq!(build(&first).1, expected(&first, "old", "old"));

    let (messages, printed) = build(&second);
    assert_eq!(printed, expected(&second, "old", "new"));
    assert!(messages.contains("Compiling outside") && !messages.contains("Compiling plain"), "{messages}");
    assert_eq!(build(&third).1, expected(&third, "new", "old"));

    files::remove_folder(&third).unwrap();
    assert_eq!(build(&fourth).1, expected(&fourth, "old", "old"));
}
