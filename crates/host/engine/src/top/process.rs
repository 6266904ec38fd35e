//! Facts about a process or thread, read from `/proc`.

use std::path::Path;

#[derive(Clone, Debug, Default)]
pub(super) struct Process {
    pub(super) pid: i64,
    pub(super) thread: i64,
    pub(super) parent: i64,
    pub(super) group: i64,
    pub(super) session: i64,
    /// Device number of its terminal; 0 for none.
    pub(super) terminal: i64,
    /// The process group in the foreground of that terminal.
    pub(super) foreground: i64,
    pub(super) state: String,
    pub(super) flags: i64,
    pub(super) minor_faults: i64,
    pub(super) major_faults: i64,
    pub(super) cpu_ticks: i64,
    /// Time of its start, in ticks since the boot.
    pub(super) start_ticks: i64,
    pub(super) priority: i64,
    pub(super) nice: i64,
    pub(super) threads: i64,
    pub(super) processor: i64,
    pub(super) virtual_bytes: i64,
    pub(super) resident_kib: i64,
    pub(super) locked_kib: i64,
    pub(super) real_uid: i64,
    pub(super) uid: i64,
    pub(super) real_gid: i64,
    pub(super) gid: i64,
    /// The kernel function in which it sleeps; empty if it runs.
    pub(super) waits_in: String,
    pub(super) name: String,
    /// The program and its arguments, split at every space. Empty for a zombie.
    pub(super) words: Vec<String>,
}

impl Process {
    /// Returns `None` if the process has ended.
    pub(super) fn read(pid: i32) -> Option<Self> {
        Self::read_folder(pid, Path::new(&format!("/proc/{pid}")))
    }

    pub(super) fn read_threads(pid: i32) -> Vec<Self> {
        let threads = std::fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
        threads.filter_map(|thread| Self::read_folder(pid, &thread.path())).collect()
    }

    fn read_folder(pid: i32, folder: &Path) -> Option<Self> {
        // A process chooses its name and arguments, which need not be UTF-8.
        let text = |name: &str| Some(String::from_utf8_lossy(&std::fs::read(folder.join(name)).ok()?).into_owned());
        let process = Self::parse(&text("stat")?, &text("status")?, &text("cmdline").unwrap_or_default())?;
        let waits_in = text("wchan").unwrap_or_default().trim_start_matches('0').to_owned();
        Some(Self { pid: pid.into(), waits_in, ..process })
    }

    pub(super) fn parse(stat: &str, status: &str, cmdline: &str) -> Option<Self> {
        // The name is in parentheses and may contain anything.
        let (head, tail) = stat.rsplit_once(')')?;
        let (id, name) = head.split_once('(')?;
        let id = id.trim().parse().ok()?;
        let fields: Vec<&str> = tail.split_whitespace().collect();
        // The numbers are those of proc_pid_stat(5).
        let field = |number: usize| fields.get(number - 3).and_then(|text| text.parse::<i64>().ok()).unwrap_or(0);
        let of_status = |key: &str, position: usize| {
            let values = status.lines().find_map(|line| line.strip_prefix(key));
            values.and_then(|values| values.split_whitespace().nth(position)?.parse().ok()).unwrap_or(0)
        };
        let words = cmdline.split(|c: char| c == '\0' || c.is_whitespace()).filter(|word| !word.is_empty());
        Some(Self {
            pid: id,
            thread: id,
            state: (*fields.first()?).to_owned(),
            parent: field(4),
            group: field(5),
            session: field(6),
            terminal: field(7),
            foreground: field(8),
            flags: field(9),
            minor_faults: field(10),
            major_faults: field(12),
            cpu_ticks: field(14) + field(15),
            priority: field(18),
            nice: field(19),
            threads: field(20),
            start_ticks: field(22),
            virtual_bytes: field(23),
            processor: field(39),
            resident_kib: of_status("VmRSS:", 0),
            locked_kib: of_status("VmLck:", 0),
            real_uid: of_status("Uid:", 0),
            uid: of_status("Uid:", 1),
            real_gid: of_status("Gid:", 0),
            gid: of_status("Gid:", 1),
            waits_in: String::new(),
            name: printable(name),
            words: words.map(printable).collect(),
        })
    }

    pub(super) fn program(&self) -> String {
        self.words.first().cloned().unwrap_or_else(|| format!("[{}]", self.name))
    }

    pub(super) fn command_line(&self) -> String {
        match self.words.len() {
            0 if self.state == "Z" => format!("{} <defunct>", self.program()),
            0 => self.program(),
            _ => self.words.join(" "),
        }
    }
}

/// The text ends up on the user's terminal.
fn printable(text: &str) -> String {
    text.replace(char::is_control, "?")
}
