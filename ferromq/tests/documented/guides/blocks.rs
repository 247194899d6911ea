//! Reads the `sh` blocks of a page, with their instructions for the test and the output that follows them.

use std::ops::RangeInclusive;

pub(super) struct Block {
    pub(super) line: usize,
    pub(super) script: String,
    pub(super) place: Place,
    /// The lines of the next block, if that is a `text` block.
    pub(super) output: String,
    pub(super) exit_code: i32,
    pub(super) is_run: bool,
    /// Whether it is repeated until it has the exit code and the output.
    pub(super) is_repeated: bool,
    /// Whether its command waits for the next block, after which the rest of its output follows.
    pub(super) keeps_running: bool,
    /// A command that the reader does not see.
    pub(super) preparation: Option<String>,
}

/// Where a block runs, as its first line says.
#[derive(Debug, PartialEq)]
pub(super) enum Place {
    /// On one after the other.
    Machines(RangeInclusive<usize>),
    /// On this machine, until the test ends.
    Terminal(usize),
}

impl Place {
    fn of(script: &str) -> Place {
        let comment = script.lines().next().and_then(|line| line.strip_prefix("# ")).unwrap_or_default();
        let words: Vec<_> = comment.split([' ', ',']).collect();
        let number = |word: &str| word.parse().unwrap_or_else(|_| panic!("no machine in: {comment}"));
        match words[..] {
            ["In", "a", "terminal", .., "machine", only] => Place::Terminal(number(only)),
            ["In", "a", "terminal", ..] => Place::Terminal(1),
            ["On", "each", "machine", ..] => Place::Machines(1..=3),
            ["On", "machines", first, "to", last, ..] => Place::Machines(number(first)..=number(last)),
            ["On", "machine", only, ..] => Place::Machines(number(only)..=number(only)),
            _ => Place::Machines(1..=1),
        }
    }
}

impl Block {
    fn new(line: usize, script: String, instructions: &[&str]) -> Block {
        let mut block = Block {
            line,
            place: Place::of(&script),
            script,
            output: String::new(),
            exit_code: 0,
            is_run: true,
            is_repeated: false,
            keeps_running: false,
            preparation: None,
        };
        for instruction in instructions {
            if let Some(code) = instruction.strip_prefix("exits with ") {
                block.exit_code = code.parse().unwrap();
            } else if let Some(command) = instruction.strip_prefix("first run ") {
                block.preparation = Some(command.to_owned());
            } else if instruction.starts_with("not run, because ") {
                block.is_run = false;
            } else if *instruction == "keeps running" {
                block.keeps_running = true;
            } else {
                assert_eq!(*instruction, "repeat", "before line {line}");
                block.is_repeated = true;
            }
        }
        block
    }
}

pub(super) fn read(page: &str) -> Vec<Block> {
    let (mut blocks, mut instructions, mut follows_script) = (Vec::<Block>::new(), Vec::new(), false);
    let mut lines = page.lines().zip(1..);
    while let Some((line, number)) = lines.next() {
        let (text, indent) = (line.trim_start(), line.len() - line.trim_start().len());
        instructions.extend(text.strip_prefix("<!-- test: ").and_then(|rest| rest.strip_suffix(" -->")));
        let Some(language) = text.strip_prefix("```") else { continue };
        let body = lines.by_ref().map(|(line, _)| line).take_while(|line| line.trim() != "```");
        let body = body.map(|line| line.get(indent..).unwrap_or_default()).collect::<Vec<_>>().join("\n");
        match (language, blocks.last_mut()) {
            ("sh", _) => blocks.push(Block::new(number, body, &std::mem::take(&mut instructions))),
            ("text", Some(block)) if follows_script => block.output = body,
            _ => {}
        }
        follows_script = language == "sh";
    }
    blocks
}

#[test]
fn a_block_in_a_list_has_its_instructions_and_its_output() {
    let page = "1. Run:\n\n   <!-- test: exits with 3 -->\n   ```sh\n   # On machines 4 to 6\n   a\n   ```\n\n   ```text\n   b\n   \
                ```\n```text\nc\n```\n<!-- test: not run, because d -->\n```sh\ne\n```\n";
    let [first, second] = &read(page)[..] else { panic!("two blocks") };
    assert_eq!((first.line, &*first.script, &*first.output), (4, "# On machines 4 to 6\na", "b"));
    assert_eq!((&first.place, first.exit_code, first.is_run), (&Place::Machines(4..=6), 3, true));
    assert_eq!((second.exit_code, second.is_run), (0, false));
}
