//! The top-level modules of `store` and of `broker` import each other without a cycle. Their tests may import anything.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

/// Returns the code of a file or directory without comments and tests.
fn product_code(path: &Path) -> String {
    if path.file_stem().unwrap().to_str().unwrap().ends_with("tests") {
        return String::new();
    }
    if path.is_dir() {
        return fs::read_dir(path).unwrap().map(|entry| product_code(&entry.unwrap().path())).collect();
    }
    let text = String::from_utf8_lossy(&fs::read(path).unwrap()).into_owned();
    let lines = text.lines().take_while(|line| !line.ends_with("mod tests {"));
    lines.flat_map(|line| [line.split("//").next().unwrap(), "\n"]).collect()
}

/// Returns the first name of a path, or of each path in a list such as `{a::b, c}`.
fn first_names(path: &str) -> impl Iterator<Item = &str> {
    let list = path.strip_prefix('{').map(|list| list.split(';').next().unwrap().split(',').collect());
    let paths = list.unwrap_or_else(|| vec![path]).into_iter();
    paths.filter_map(|path| path.trim_start().split(|letter: char| !letter.is_alphanumeric() && letter != '_').next())
}

#[test]
fn modules_form_no_import_cycle() {
    for name in ["store", "broker"] {
        let src = Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(name).join("src");
        let root = product_code(&src.join("lib.rs"));
        let exports: Vec<_> = root.split("pub use ").skip(1).filter_map(|export| export.split_once("::")).collect();
        let module_of = |item: &str| {
            let named = exports.iter().find(|(_, items)| first_names(items).any(|name| name == item));
            let glob = exports.iter().find(|(_, items)| items.starts_with('*') && item.starts_with(char::is_uppercase));
            named.or(glob).map_or(item, |(module, _)| module).to_owned()
        };
        let mut imports = BTreeMap::<String, BTreeSet<String>>::new();
        for path in fs::read_dir(&src).unwrap().map(|entry| entry.unwrap().path()) {
            let module = path.file_stem().unwrap().to_str().unwrap();
            let code = product_code(&path);
            let used = code.split("crate::").skip(1).flat_map(first_names).map(module_of);
            imports.entry(module.to_owned()).or_default().extend(used.filter(|used| used != module));
        }
        // Only cycles remain when the top and the bottom layer are removed again and again.
        for _ in 0..imports.len() {
            let before = imports.clone();
            imports.retain(|module, used| {
                used.retain(|used| before.contains_key(used));
                !used.is_empty() && before.values().any(|used| used.contains(module))
            });
        }
        assert!(imports.is_empty(), "modules of {name} import each other: {imports:?}");
    }
}
