//! Finds the schema that an address selects for the application's own tables.

use super::address::Address;

/// The options with which drivers select a schema.
const OPTIONS: [&str; 3] = ["schema", "currentSchema", "search_path"];

impl Address<'_> {
    /// The option that selects a schema outside the default path, if there is one. As in libpq,
    /// the variable `PGOPTIONS` applies to an address without `options`.
    pub(super) fn schema_option(&self, pgoptions: Option<&str>) -> Option<&'static str> {
        for option in OPTIONS {
            if self.get(option).is_some_and(is_custom) {
                return Some(option);
            }
        }

        let server_options = self.get("options").or(pgoptions)?;
        let path = last_search_path(server_options)?;
        is_custom(&path).then_some("search_path")
    }
}

/// The `search_path` that the server would take from `options`.
fn last_search_path(options: &str) -> Option<String> {
    // The server ignores case in a setting's name, and reads a dash as an underscore. An escaped
    // space does not end the value.
    let options = options.to_ascii_lowercase().replace('-', "_").replace(r"\ ", "");
    let (_, rest) = options.rsplit_once("search_path=")?;
    rest.split(char::is_whitespace).next().map(str::to_owned)
}

/// Whether the path has a schema of its own before `public`. Later ones only supply extensions.
fn is_custom(path: &str) -> bool {
    let schemas = path.split(',').map(|schema| schema.trim().trim_matches('"'));
    let mut before_public = schemas.take_while(|schema| *schema != "public");
    before_public.any(|schema| !matches!(schema, "" | "$user"))
}
