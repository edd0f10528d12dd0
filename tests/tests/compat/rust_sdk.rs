//! Programs that were written for the Rust SDK of a release still compile.
//!
//! The test compares the declarations in the sources of each release with the current ones. For 0.1,
//! `crates/client/tests/client/release_6e6da21` has a whole program.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use quote::ToTokens;
use rollcall_tests::workspace;
use syn::punctuated::Punctuated;
use syn::{Attribute, Fields, FnArg, ImplItem, Item, ItemImpl, Signature, Token, Type, UseTree, Visibility};

use crate::releases::SINCE_0_2;

#[test]
fn declarations_of_the_release_are_kept_and_new_types_can_grow() {
    for release in SINCE_0_2 {
        let released = tempfile::tempdir().expect("a temporary directory");
        release.unpack("rust-sdk.tar.gz", released.path());
        for sources in ["crates/api/src", "crates/client/src"] {
            let [before, now] = [released.path(), &workspace()].map(|root| Interface::read(&root.join(sources)));
            assert!(before.closed.len() > 10, "{sources}: most types were not found");
            let faults = breaking_changes(&before, &now);
            assert!(faults.is_empty(), "{sources}, since {}:\n{}", release.version, faults.join("\n"));
        }
    }
}

#[test]
fn sdk_comparison_finds_only_breaking_changes() {
    const BEFORE: &str = r#"
        #[derive(Clone)] pub struct Plain { pub a: u8 }
        #[non_exhaustive] pub struct Open { pub b: u8 }
        pub enum Closed { C }
        #[non_exhaustive] pub enum Growing { D { d: u8 }, E }
        words! { Word { F = "f" } }
        impl Plain { pub fn get(&self, g: u8) {} }
        pub use other::{H, I};
        // more
    "#;
    let read = |source: &str| {
        let directory = tempfile::tempdir().expect("a temporary directory");
        std::fs::write(directory.path().join("lib.rs"), source).expect("a new file");
        Interface::read(directory.path())
    };
    for (old, new, breaks) in [
        ("pub a: u8", "pub a: u8, pub z: u8", true),
        ("pub a: u8", "pub a: u8, z: u8", true),
        ("pub struct Plain", "#[non_exhaustive] pub struct Plain", true),
        ("pub b: u8", "pub b: u16", true),
        ("{ C }", "{ C, Z }", true),
        ("d: u8", "d: u8, z: u8", true),
        (", E", "", true),
        (r#""f""#, r#""f", Z = "z""#, true),
        ("g: u8", "g: u8, z: u8", true),
        ("Clone", "Debug", true),
        ("H, ", "", true),
        ("// more", "pub struct New { pub z: u8 }", true),
        ("// more", "pub enum New { Z }", true),
        ("// more", "#[non_exhaustive] pub struct New { pub z: u8 }", false),
        ("// more", "pub struct New { z: u8 } pub(crate) enum Inner { Z }", false),
        ("pub b: u8", "pub b: u8, pub z: u8", false),
        (", E", ", E, Z { z: u8 }", false),
        ("g: u8", "renamed: u8", false),
    ] {
        let faults = breaking_changes(&read(BEFORE), &read(&BEFORE.replace(old, new)));
        assert_eq!(!faults.is_empty(), breaks, "{new}: {faults:?}");
    }
}

fn breaking_changes(before: &Interface, now: &Interface) -> Vec<String> {
    let lost = before.facts.difference(&now.facts).filter(|(owner, _)| before.public.contains(owner));
    let lost = lost.map(|(owner, fact)| format!("{owner} no longer {fact}"));
    let new = now.closed.iter().filter(|name| !before.public.contains(*name));
    lost.chain(new.map(|name| format!("{name} is new, and must be #[non_exhaustive]"))).collect()
}

/// What programs may rely on in a crate. Types are known by their names, so they can move between private modules.
#[derive(Default)]
struct Interface {
    /// A type, function or module, and something that is true of it. A compatible change only adds facts.
    facts: BTreeSet<(String, String)>,
    /// The owners of facts that programs can name.
    public: BTreeSet<String>,
    /// The types that can get no further field or variant.
    closed: BTreeSet<String>,
}

impl Interface {
    fn read(sources: &Path) -> Self {
        let mut interface = Self { public: ["crate".to_owned()].into(), ..Self::default() };
        parse(&sources.join("lib.rs")).into_iter().for_each(|item| interface.add_item(item, "crate", sources));
        interface
    }

    fn add(&mut self, owner: &str, fact: String) {
        self.facts.insert((owner.to_owned(), fact));
    }

    fn declare(&mut self, module: &str, name: &syn::Ident, attributes: &[Attribute]) -> String {
        let name = name.to_string();
        self.add(module, format!("exports {name}"));
        self.public.insert(name.clone());
        for derive in attributes.iter().filter(|attribute| attribute.path().is_ident("derive")) {
            let traits = derive.parse_args_with(Punctuated::<syn::Path, Token![,]>::parse_terminated);
            for path in traits.expect("a list of traits") {
                self.add(&name, format!("implements {}", text(&path.segments.last())));
            }
        }
        name
    }

    fn add_item(&mut self, item: Item, module: &str, directory: &Path) {
        match item {
            Item::Mod(item) if item.ident != "tests" => {
                let (inner, directory) = (format!("{module}::{}", item.ident), directory.join(text(&item.ident)));
                if is_public(&item.vis) && self.public.contains(module) {
                    self.add(module, format!("exports {}", item.ident));
                    self.public.insert(inner.clone());
                }
                let items = match item.content {
                    Some((_, items)) => items,
                    None if directory.join("mod.rs").is_file() => parse(&directory.join("mod.rs")),
                    None => parse(&directory.with_extension("rs")),
                };
                items.into_iter().for_each(|item| self.add_item(item, &inner, &directory));
            }
            Item::Struct(item) if is_public(&item.vis) => {
                let name = self.declare(module, &item.ident, &item.attrs);
                if self.add_fields(&name, None, &item.fields, &item.attrs) {
                    self.closed.insert(name);
                }
            }
            Item::Enum(item) if is_public(&item.vis) => {
                let name = self.declare(module, &item.ident, &item.attrs);
                for variant in &item.variants {
                    self.add(&name, format!("has the variant {}", variant.ident));
                    self.add_fields(&name, Some(&variant.ident), &variant.fields, &variant.attrs);
                }
                if is_exhaustive(&item.attrs) {
                    let variants: BTreeSet<_> = item.variants.iter().map(|variant| text(&variant.ident)).collect();
                    self.add(&name, format!("has only the variants {variants:?}"));
                    self.closed.insert(name);
                }
            }
            // The input of this macro is an enum without the keywords.
            Item::Macro(item) if item.mac.path.is_ident("words") => {
                let mut attributes: Vec<_> = item.mac.tokens.into_iter().collect();
                let rest = attributes.split_off(attributes.len() - 2);
                self.add_item(syn::parse_quote!(#(#attributes)* pub enum #(#rest)*), module, directory);
            }
            Item::Fn(item) if is_public(&item.vis) => {
                let name = self.declare(module, &item.sig.ident, &[]);
                self.add(&name, format!("is {}", signature(&item.sig)));
            }
            Item::Const(item) if is_public(&item.vis) => {
                let name = self.declare(module, &item.ident, &[]);
                self.add(&name, format!("is {}", text(&item.ty)));
            }
            Item::Type(item) if is_public(&item.vis) => drop(self.declare(module, &item.ident, &[])),
            Item::Trait(item) if is_public(&item.vis) => drop(self.declare(module, &item.ident, &[])),
            Item::Use(item) if is_public(&item.vis) => self.add_exports(module, &item.tree),
            Item::Impl(item) => self.add_impl(&item),
            _ => {}
        }
    }

    /// Returns whether a program can write a literal of the struct or variant.
    fn add_fields(
        &mut self,
        owner: &str,
        variant: Option<&syn::Ident>,
        fields: &Fields,
        attributes: &[Attribute],
    ) -> bool {
        let visible = fields.members().zip(fields).filter(|(_, field)| variant.is_some() || is_public(&field.vis));
        let visible: BTreeMap<_, _> = visible.map(|(member, field)| (text(&member), text(&field.ty))).collect();
        let place = variant.map(|variant| format!(" in {variant}")).unwrap_or_default();
        for (name, kind) in &visible {
            self.add(owner, format!("has the field {name}: {kind}{place}"));
        }
        let has_literal = is_exhaustive(attributes) && visible.len() == fields.len();
        if has_literal {
            self.add(owner, format!("has a literal with the fields {:?}{place}", visible.keys()));
        }
        has_literal
    }

    fn add_impl(&mut self, block: &ItemImpl) {
        let Type::Path(owner) = &*block.self_ty else { return };
        let owner = text(&owner.path.segments.last().map(|segment| &segment.ident));
        if let Some((path, _)) = &block.trait_ {
            self.add(&owner, format!("implements {}", text(&path.segments.last())));
        }
        for item in &block.items {
            match item {
                ImplItem::Fn(item) if is_public(&item.vis) => {
                    self.add(&owner, format!("has {}", signature(&item.sig)))
                }
                ImplItem::Const(item) if is_public(&item.vis) => {
                    self.add(&owner, format!("has {}: {}", item.ident, text(&item.ty)));
                }
                _ => {}
            }
        }
    }

    fn add_exports(&mut self, module: &str, tree: &UseTree) {
        match tree {
            UseTree::Path(path) => self.add_exports(module, &path.tree),
            UseTree::Group(group) => group.items.iter().for_each(|tree| self.add_exports(module, tree)),
            UseTree::Name(name) => self.add(module, format!("exports {}", name.ident)),
            UseTree::Rename(name) => self.add(module, format!("exports {}", name.rename)),
            UseTree::Glob(_) => panic!("{module} must name what it exports"),
        }
    }
}

fn parse(file: &Path) -> Vec<Item> {
    let source = std::fs::read_to_string(file).unwrap_or_else(|error| panic!("{}: {error}", file.display()));
    syn::parse_file(&source).unwrap_or_else(|error| panic!("{}: {error}", file.display())).items
}

/// Without the names of the arguments, which no caller writes.
fn signature(Signature { asyncness, ident, generics, inputs, output, .. }: &Signature) -> String {
    let types = inputs.iter().map(|input| match input {
        // The `mut` of `mut self` is no part of the type.
        FnArg::Receiver(receiver) => syn::Receiver { mutability: None, ..receiver.clone() }.into_token_stream(),
        FnArg::Typed(argument) => argument.ty.to_token_stream(),
    });
    let bounds = &generics.where_clause;
    quote::quote!(#asyncness fn #ident #generics (#(#types),*) #output #bounds).to_string()
}

fn text(syntax: &impl ToTokens) -> String {
    syntax.to_token_stream().to_string()
}

fn is_public(visibility: &Visibility) -> bool {
    matches!(visibility, Visibility::Public(_))
}

fn is_exhaustive(attributes: &[Attribute]) -> bool {
    !attributes.iter().any(|attribute| attribute.path().is_ident("non_exhaustive"))
}
