//! Writes each example of the manual that has an `async fn`, with a check of every such function.
//! Each also gets a file that is named after its first one, for tests that run it. That file lacks
//! the functions with `/* … */` as their work, which such a test supplies.

use std::{env, fmt::Write as _, fs, path::Path};

const PAGES: [&str; 6] = [
    "README.md",
    "docs/guide.md",
    "docs/jobs.md",
    "docs/migration.md",
    "docs/redis.md",
    "docs/settings.md",
];

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let folder = env::var("OUT_DIR")?;
    let mut code = String::new();
    for page in PAGES {
        let path = Path::new("../..").join(page);
        println!("cargo::rerun-if-changed={}", path.display());
        for block in fs::read_to_string(path)?.split("\n```rust").skip(1) {
            let lines = block.lines().skip(1).take_while(|line| *line != "```");
            // Without its attribute, `main` is an `async fn` like the others.
            let lines: Vec<_> = lines.filter(|line| !line.starts_with("#[tokio::")).collect();
            let functions =
                lines.iter().filter_map(|line| line.strip_prefix("async fn ")?.split('(').next());
            if let Some(name) = functions.clone().next() {
                let without_stubs: Vec<_> =
                    lines.iter().copied().filter(|line| !line.contains("/* … */")).collect();
                fs::write(Path::new(&folder).join(format!("{name}.rs")), without_stubs.join("\n"))?;
            }

            let checks: String =
                functions.map(|name| format!("checked.push(spawnable({name}));\n")).collect();
            if !checks.is_empty() {
                writeln!(code, "{{ // {page}\n{}\n{checks}}}", lines.join("\n"))?;
            }
        }
    }
    let file = Path::new(&folder).join("examples.rs");
    Ok(fs::write(file, format!("{{\n{code}}}"))?)
}
