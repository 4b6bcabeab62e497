//! Extracts the shell commands from a page in `docs/`.

use quorate_e2e::binaries::repository;

/// The code blocks of a page that haven't run yet.
pub struct Page {
    pub blocks: Vec<Block>,
}

pub struct Block {
    heading: String,
    /// The first line is a comment that names the hosts to run on.
    pub script: String,
}

impl Page {
    pub fn read(name: &str) -> Page {
        let markdown = std::fs::read_to_string(repository().join("docs").join(name)).unwrap();
        let (mut lines, mut heading, mut blocks) = (markdown.lines(), "", Vec::new());
        while let Some(line) = lines.next() {
            if line.starts_with('#') {
                heading = line.trim_start_matches(['#', ' ']);
            } else if line.contains("```") {
                assert_eq!(line, "```sh", "{name} has a code block that no test runs");
                let script: Vec<_> = lines.by_ref().take_while(|line| *line != "```").collect();
                blocks.push(Block { heading: heading.to_owned(), script: script.join("\n") });
            }
        }
        Page { blocks }
    }

    /// Removes and returns all blocks up to the end of a section.
    pub fn through(&mut self, heading: &str) -> Page {
        let last = self.blocks.iter().rposition(|block| block.heading == heading);
        let last = last.unwrap_or_else(|| panic!("no commands under {heading:?}"));
        Page { blocks: self.blocks.drain(..=last).collect() }
    }

    /// Keeps only the blocks of one section.
    pub fn section(mut self, heading: &str) -> Page {
        self.blocks.retain(|block| block.heading == heading);
        self.through(heading)
    }
}
