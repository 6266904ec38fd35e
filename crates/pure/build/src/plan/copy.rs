//! Plans `COPY` and `ADD`.

use serde_json::Value;

use super::Planner;
use crate::config::absolute;
use crate::error::{Result, fail};
use crate::pattern::{has_wildcards, relative};
use crate::source::{Git, Source, is_http};
use crate::step::{Copy, Input};
use crate::text::{Heredoc, Instruction, heredoc, json_list, words_with_markers};
use crate::word::Scope;

impl Planner<'_> {
    pub(super) fn copy(&mut self, instruction: &Instruction, config: &Value, scope: &Scope) -> Result<Copy> {
        let Instruction { keyword, arguments, .. } = instruction;
        let words = json_list(arguments).unwrap_or_else(|| words_with_markers(arguments));
        let Some((destination, sources @ [_, ..])) = words.split_last() else {
            return fail(format!(
                "{keyword} requires at least two arguments, but only one was provided. Destination could not be \
                 determined"
            ));
        };
        if heredoc(destination).is_some() {
            return fail(format!("{keyword} cannot accept a heredoc as a destination"));
        }
        let flag = |name| scope.expand(instruction.flag(name).unwrap_or_default());
        let (owner, chmod, checksum) = (flag("chown")?, flag("chmod")?, flag("checksum")?);
        if !chmod.is_empty() && crate::chmod::apply(&chmod, 0, false).is_none() {
            return fail(format!(
                "invalid chmod parameter: '{chmod}'. Use octal up to 07777, or a form like u=rwX,go=rX"
            ));
        }
        let origin = self.origin(instruction.flag("from").unwrap_or_default())?;
        let mut inputs = Vec::new();
        let mut heredocs = instruction.heredocs.iter();
        for word in sources {
            let mut input = match heredoc(word).and_then(|_| heredocs.next()) {
                Some(heredoc) => inline(heredoc, scope)?,
                None => self.input(instruction, &origin, &scope.expand(word)?, checksum.clone())?,
            };
            input.selection.excludes =
                instruction.flags("exclude").map(|pattern| scope.expand(pattern)).collect::<Result<_>>()?;
            inputs.push(input);
        }
        let written = scope.expand(destination)?;
        let slash = if matches!(written.rsplit('/').next(), Some("" | "." | "..")) { "/" } else { "" };
        // `--link` copies onto the layers below, as in dockerd with overlay2. A layer that is made apart from them
        // would replace the links and modes on the way to its destination, such as Debian's `/bin`.
        instruction.switch("link")?;
        Ok(Copy { inputs, destination: absolute(config, &written) + slash, owner, chmod })
    }

    fn input(&mut self, instruction: &Instruction, origin: &Source, path: &str, checksum: String) -> Result<Input> {
        let is_add = instruction.keyword == "ADD";
        let unpacks = instruction.switch("unpack")?;
        if is_add && let Some(mut git) = Git::parse(path)? {
            git.keeps_git_dir = instruction.switch("keep-git-dir")?.unwrap_or(git.keeps_git_dir);
            if !checksum.is_empty() {
                git.checksum = checksum;
            }
            return Ok(Input::path(Source::Git(git), "/"));
        }
        if is_http(path) {
            if !is_add {
                return fail("source can't be a URL for COPY");
            }
            let url_path = path.split(['?', '#']).next().and_then(|url| url.splitn(4, '/').nth(3)).unwrap_or_default();
            let url_path = percent_encoding::percent_decode_str(url_path).decode_utf8_lossy();
            let name = file_name(url_path.trim_end_matches('/'));
            let source = Source::Download { url: path.to_owned(), name: name.to_owned(), checksum };
            return Ok(Input { unpacks: unpacks == Some(true), ..Input::path(source, name) });
        }
        if !checksum.is_empty() {
            return fail("checksum requires HTTP(S) or Git sources");
        }
        let ignored = &self.options.ignored;
        if *origin == self.options.context && !ignored.has_exceptions() && ignored.covers(&relative(path)) {
            let verb = if is_add { "Add" } else { "Copy" };
            let message = format!("Attempting to {verb} file {path:?} that is excluded by .dockerignore");
            self.warn("CopyIgnoredFile", instruction, message);
        }
        let mut input = Input { unpacks: unpacks.unwrap_or(is_add), ..Input::path(origin.clone(), path) };
        input.selection.has_wildcards = has_wildcards(path);
        input.selection.keeps_parents = instruction.switch("parents")? == Some(true);
        Ok(input)
    }
}

/// Returns the last component of a path, or BuildKit's name for a file without one.
pub(super) fn file_name(path: &str) -> &str {
    path.rsplit('/').next().filter(|name| !matches!(*name, "" | "." | "..")).unwrap_or("__unnamed__")
}

fn inline(heredoc: &Heredoc, scope: &Scope) -> Result<Input> {
    let content = if heredoc.expands { scope.expand_heredoc(&heredoc.content)? } else { heredoc.content.clone() };
    let name = file_name(&heredoc.name);
    Ok(Input::path(Source::Inline { name: name.to_owned(), content, mode: 0o644 }, name))
}
