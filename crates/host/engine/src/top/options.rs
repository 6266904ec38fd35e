//! Parses the options of `ps`, in its three styles: `-ef`, `aux` and `--sort=rss`.

use super::columns::{Field, named};
use crate::error::{EngineError, Result};

const MAX_OPTIONS_BYTES: usize = 512;

#[derive(Debug, Default)]
pub(crate) struct Options {
    pub(super) columns: Vec<Column>,
    pub(super) order: Vec<SortKey>,
    pub(super) is_tree: bool,
    /// True if each thread has a line.
    pub(super) has_threads: bool,
    /// True if commands are shown by their names alone.
    pub(super) has_short_commands: bool,
}

#[derive(Debug)]
pub(super) struct Column {
    pub(super) title: String,
    pub(super) field: Field,
}

#[derive(Debug)]
pub(super) struct SortKey {
    pub(super) field: Field,
    pub(super) is_descending: bool,
}

/// The options that choose one of ps's own sets of columns.
#[derive(Default)]
struct Format {
    /// The letters that came with a dash.
    unix: String,
    /// The columns of a letter without a dash.
    bsd: Option<&'static str>,
    has_bsd_options: bool,
}

impl Options {
    /// The empty text means `-ef`, as in Docker.
    pub(crate) fn parse(text: &str) -> Result<Self> {
        if text.len() > MAX_OPTIONS_BYTES {
            return Err(EngineError::Invalid(format!("the options of ps are longer than {MAX_OPTIONS_BYTES} bytes")));
        }
        let (mut options, mut format) = (Self::default(), Format::default());
        let mut words = if text.trim().is_empty() { "-ef" } else { text }.split_whitespace();
        while let Some(word) = words.next() {
            let mut value = |attached: &str| match attached {
                "" => words.next().map(str::to_owned).ok_or_else(|| {
                    EngineError::Invalid(format!("the option {word} of ps needs a list of columns, such as pid,comm"))
                }),
                attached => Ok(attached.to_owned()),
            };
            if word.starts_with("--") {
                match word.split_once('=').unwrap_or((word, "")) {
                    ("--format", attached) => options.add_columns(&value(attached)?)?,
                    ("--sort", attached) => options.add_order(&value(attached)?)?,
                    ("--forest", "") => options.is_tree = true,
                    _ => return Err(unsupported(word)),
                }
                continue;
            }
            let all = word.strip_prefix('-').unwrap_or(word);
            let (letters, list) = all.split_at(all.find(['o', 'O', 'k']).unwrap_or(all.len()));
            // ps takes `-aux` for `aux`.
            let is_bsd = all == word || letters.contains('x');
            format.has_bsd_options |= is_bsd;
            for letter in letters.chars() {
                options.add_letter(letter, is_bsd, &mut format)?;
            }
            match list.split_at_checked(1) {
                None => {}
                Some(("o", attached)) => options.add_columns(&value(attached)?)?,
                Some(("O", attached)) => options.add_columns(&format!("pid,{},s,tname,time,args", value(attached)?))?,
                Some((_, attached)) => options.add_order(&value(attached)?)?,
            }
        }
        if options.columns.is_empty() {
            options.add_columns(&format.columns())?;
        } else if format.bsd.is_some() || format.unix.contains(['f', 'F', 'l', 'j']) {
            return Err(EngineError::Invalid(format!("conflicting format options of ps in {text:?}: use -o alone")));
        }
        Ok(options)
    }

    fn add_letter(&mut self, letter: char, is_bsd: bool, format: &mut Format) -> Result<()> {
        match (letter, is_bsd) {
            // All of the container's processes are listed, and no line is cut.
            ('a' | 'w', _) | ('e' | 'A', false) | ('x', true) => {}
            ('f' | 'F' | 'l' | 'j', false) => format.unix.push(letter),
            ('L' | 'T', false) => {
                format.unix.push(letter);
                self.has_threads = true;
            }
            ('H', true) => self.has_threads = true,
            ('H', false) | ('f', true) => self.is_tree = true,
            ('c', true) => self.has_short_commands = true,
            ('u', true) => format.bsd = Some("user,pid,%cpu,%mem,vsz,rss,tname,stat,start_time,bsdtime,args"),
            ('l', true) => format.bsd = Some("f,uid,pid,ppid,priority,ni,vsz,rss,wchan,stat,tname,bsdtime,args"),
            ('j', true) => format.bsd = Some("ppid,pid,pgid,sid,tname,tpgid,stat,uid,bsdtime,args"),
            _ => return Err(unsupported(&format!("{}{letter}", if is_bsd { "" } else { "-" }))),
        }
        Ok(())
    }

    /// Adds the columns of a list such as `pid,user:12,comm=NAME`. A width changes nothing: the client lays the table
    /// out.
    fn add_columns(&mut self, list: &str) -> Result<()> {
        for item in list.split(',') {
            let (keyword, given) = item.split_once('=').map_or((item, None), |(keyword, title)| (keyword, Some(title)));
            let (title, field) = column(keyword.split_once(':').map_or(keyword, |(keyword, _width)| keyword))?;
            self.columns.push(Column { title: given.unwrap_or(title).to_owned(), field });
        }
        Ok(())
    }

    /// Adds the keys of a list such as `-rss,+pid`.
    fn add_order(&mut self, list: &str) -> Result<()> {
        for item in list.split(',') {
            let (_, field) = column(item.strip_prefix(['-', '+']).unwrap_or(item))?;
            self.order.push(SortKey { field, is_descending: item.starts_with('-') });
        }
        Ok(())
    }
}

impl Format {
    fn columns(&self) -> String {
        if let Some(columns) = self.bsd {
            return columns.to_owned();
        }
        if self.has_bsd_options && self.unix.is_empty() {
            return "pid,tname,stat,bsdtime,args".to_owned();
        }
        let has = |letter: char| self.unix.contains(letter);
        let (is_full, is_long) = (has('f') || has('F'), has('l'));
        let columns = [
            ("f,s", is_long),
            (if is_full { "user=UID" } else { "uid" }, is_full || is_long),
            ("pid", true),
            ("spid", has('T')),
            ("ppid", is_full || is_long),
            ("pgid,sid", has('j')),
            ("lwp", has('L')),
            ("c", is_full || is_long),
            ("nlwp", is_full && has('L')),
            ("opri,ni,addr", is_long),
            ("sz", is_long || has('F')),
            ("wchan", is_long),
            ("rss,psr", has('F')),
            ("stime", is_full),
            ("tname,time", true),
            (if is_full { "cmd" } else { "ucmd" }, true),
        ];
        Vec::from_iter(columns.into_iter().filter_map(|(list, is_shown)| is_shown.then_some(list))).join(",")
    }
}

fn column(keyword: &str) -> Result<(&'static str, Field)> {
    named(keyword).ok_or_else(|| {
        EngineError::NotImplemented(format!(
            "the column {keyword:?} of ps is not supported: use others, such as pid, ppid, user, %cpu, %mem, rss, stat, \
             etime, comm and args"
        ))
    })
}

fn unsupported(option: &str) -> EngineError {
    EngineError::NotImplemented(format!("the option {option:?} of ps is not supported: use -ef, aux or -o COLUMNS"))
}
