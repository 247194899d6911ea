//! The Chinese pages have the commands of their originals, so the tests of the guides cover both languages.

use std::collections::BTreeSet;

use crate::page;

/// "Translated by a model".
const NOTICE: &str = "模型翻译";

/// Returns each translation with its original, by their paths below `docs/`.
fn translations() -> Vec<(String, String)> {
    let mut pairs = vec![("../README.zh-CN.md".to_owned(), "../README.md".to_owned())];
    let recipes = page::names_in("develop/");
    for name in page::names_in("zh/") {
        let recipe = Some(name.replacen("zh/", "develop/", 1)).filter(|recipe| recipes.contains(recipe));
        let original = recipe.unwrap_or_else(|| name.replacen("zh/", "", 1));
        pairs.push((name, original));
    }
    pairs
}

fn code_blocks(text: &str) -> Vec<&str> {
    text.split("```").skip(1).step_by(2).collect()
}

/// Returns the code within sentences. A translation may reorder it, repeat it and wrap it differently.
fn inline_code(text: &str) -> BTreeSet<String> {
    let prose = text.split("```").step_by(2).flat_map(str::lines);
    let prose = Vec::from_iter(prose.map(str::trim).filter(|line| !line.starts_with("<!--"))).join(" ");
    prose.split('`').skip(1).step_by(2).map(str::to_owned).collect()
}

#[test]
fn a_translation_has_the_commands_of_its_original() {
    for (name, original) in translations() {
        let (chinese, english) = (page::read(&name), page::read(&original));
        assert_eq!(code_blocks(&chinese), code_blocks(&english), "the code blocks of {name}");
        let different = &inline_code(&chinese) ^ &inline_code(&english);
        assert!(different.is_empty(), "only one of {name} and {original} has {different:?}");
    }
}

#[test]
fn a_translation_is_marked_and_listed() {
    let listed = page::listed_under("中文");
    for (name, _) in translations() {
        assert!(page::read(&name).contains(NOTICE), "{name} does not say {NOTICE}");
        assert!(listed.contains(&name), "docs/README.md lacks {name}");
    }
}

#[test]
fn code_is_found_in_blocks_and_sentences() {
    let text = "Run `a\n  -b`:\n<!-- test: `hidden` -->\n```sh\nc `d`\n```\n然后运行 `e`。";
    assert_eq!(code_blocks(text), ["sh\nc `d`\n"]);
    assert_eq!(Vec::from_iter(inline_code(text)), ["a -b", "e"]);
}
