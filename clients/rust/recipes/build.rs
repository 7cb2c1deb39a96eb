//! Extraction of the servers that the manual prints, each as a block that `main.rs` includes.

use std::path::Path;
use std::{env, fs};

/// Addresses in the recipes.
const APIS: &str = r#""http://127.0.0.1:8101,http://127.0.0.1:8102""#;

/// Comment that separates the start of a process from the task of a socket.
const EACH_SOCKET: &str = "// In the task of each socket";

fn main() {
    let guide = recipe("guides/own-servers.md");
    write(
        "guide.rs",
        &guide,
        "serve(&registry, &mut socket, &user).await",
    );

    let reference = recipe("reference/rust-registry.md").replace(r#"("alice")?"#, "(&user)?");
    let (start, task) = reference
        .split_once(EACH_SOCKET)
        .expect("the recipe has two parts");
    write("reference.rs", start, task);
}

/// First block of Rust on a page, with the variable `apis` in place of its addresses.
fn recipe(page: &str) -> String {
    let path = format!("../../docs/{page}");
    println!("cargo::rerun-if-changed={path}");
    let text = fs::read_to_string(path).expect("the manual has the page");

    let (_, rest) = text.split_once("```rust").expect("the page has a recipe");
    let (code, _) = rest.split_once("```").expect("the recipe ends");
    assert!(code.contains(APIS), "{page} names other addresses");
    code.replace(APIS, "&apis")
}

fn write(name: &str, start: &str, task: &str) {
    let block = format!(
        "{{
            {start}
            listen(move |mut socket, user| {{
                let registry = registry.clone();
                async move {{ {task} }}
            }})
            .await
        }}"
    );

    let folder = env::var("OUT_DIR").expect("Cargo names a folder");
    fs::write(Path::new(&folder).join(name), block).expect("the folder is writable");
}
