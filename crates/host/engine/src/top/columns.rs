//! The columns of `ps`: their keywords, titles and values. Times are in UTC.

use skep_model::Timestamp;
use skep_os::file::text_or_empty;

use super::process::Process;

/// Clock ticks per second in /proc, on every Linux that skep supports.
const TICKS: i64 = 100;
const DAY: i64 = 86_400;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Field {
    Pid,
    Thread,
    Threads,
    Parent,
    ProcessGroup,
    Session,
    Foreground,
    Uid,
    User,
    RealUid,
    RealUser,
    Gid,
    Group,
    RealGid,
    RealGroup,
    Name,
    /// The program; with its arguments if it is the last column.
    Command,
    CpuPercent,
    WholeCpuPercent,
    MemoryPercent,
    ResidentKib,
    VirtualKib,
    VirtualPages,
    Terminal,
    State,
    StateWithFlags,
    Flags,
    Nice,
    Priority,
    /// Higher is more urgent.
    ReversedPriority,
    UnixPriority,
    Processor,
    WaitsIn,
    MinorFaults,
    MajorFaults,
    CpuTime,
    CpuMinutes,
    CpuSeconds,
    Age,
    AgeSeconds,
    StartMinute,
    StartSecond,
    StartDate,
    /// Linux has no value for it.
    Address,
}

/// Keywords of `-o`, separated by spaces, with their title.
const KEYWORDS: &[(&str, &str, Field)] = &[
    ("pid", "PID", Field::Pid),
    ("tgid", "TGID", Field::Pid),
    ("tid", "TID", Field::Thread),
    ("lwp", "LWP", Field::Thread),
    ("spid", "SPID", Field::Thread),
    ("nlwp", "NLWP", Field::Threads),
    ("thcount", "THCNT", Field::Threads),
    ("ppid", "PPID", Field::Parent),
    ("pgid", "PGID", Field::ProcessGroup),
    ("pgrp", "PGRP", Field::ProcessGroup),
    ("sid", "SID", Field::Session),
    ("sess session", "SESS", Field::Session),
    ("tpgid", "TPGID", Field::Foreground),
    ("uid", "UID", Field::Uid),
    ("euid", "EUID", Field::Uid),
    ("user uname", "USER", Field::User),
    ("euser", "EUSER", Field::User),
    ("ruid", "RUID", Field::RealUid),
    ("ruser", "RUSER", Field::RealUser),
    ("gid", "GID", Field::Gid),
    ("egid", "EGID", Field::Gid),
    ("group", "GROUP", Field::Group),
    ("egroup", "EGROUP", Field::Group),
    ("rgid", "RGID", Field::RealGid),
    ("rgroup", "RGROUP", Field::RealGroup),
    ("comm ucomm", "COMMAND", Field::Name),
    ("ucmd", "CMD", Field::Name),
    ("args command", "COMMAND", Field::Command),
    ("cmd", "CMD", Field::Command),
    ("%cpu pcpu", "%CPU", Field::CpuPercent),
    ("c", "C", Field::WholeCpuPercent),
    ("%mem pmem", "%MEM", Field::MemoryPercent),
    ("rss rssize", "RSS", Field::ResidentKib),
    ("rsz", "RSZ", Field::ResidentKib),
    ("vsz vsize", "VSZ", Field::VirtualKib),
    ("sz", "SZ", Field::VirtualPages),
    ("tty tt", "TT", Field::Terminal),
    ("tname", "TTY", Field::Terminal),
    ("s state", "S", Field::State),
    ("stat", "STAT", Field::StateWithFlags),
    ("f flag flags", "F", Field::Flags),
    ("ni nice", "NI", Field::Nice),
    ("priority", "PRI", Field::Priority),
    ("pri", "PRI", Field::ReversedPriority),
    ("opri", "PRI", Field::UnixPriority),
    ("psr", "PSR", Field::Processor),
    ("wchan", "WCHAN", Field::WaitsIn),
    ("min_flt", "MINFL", Field::MinorFaults),
    ("maj_flt", "MAJFL", Field::MajorFaults),
    ("time cputime", "TIME", Field::CpuTime),
    ("bsdtime", "TIME", Field::CpuMinutes),
    ("times cputimes", "TIME", Field::CpuSeconds),
    ("etime", "ELAPSED", Field::Age),
    ("etimes", "ELAPSED", Field::AgeSeconds),
    ("stime", "STIME", Field::StartMinute),
    ("start_time bsdstart", "START", Field::StartMinute),
    ("start", "STARTED", Field::StartSecond),
    ("lstart", "STARTED", Field::StartDate),
    ("addr", "ADDR", Field::Address),
];

/// Returns the title and the field of a keyword.
pub(super) fn named(keyword: &str) -> Option<(&'static str, Field)> {
    let row = KEYWORDS.iter().find(|(keywords, ..)| keywords.split(' ').any(|known| known == keyword));
    row.map(|(_, title, field)| (*title, *field))
}

/// The facts about the host that columns need.
#[derive(Debug, Default)]
pub(super) struct Host {
    /// Texts of `/etc/passwd` and `/etc/group`. The C library would load modules to find a name.
    pub(super) users: String,
    pub(super) groups: String,
    /// Seconds since 1970.
    pub(super) now: i64,
    pub(super) uptime_ticks: i64,
    pub(super) memory_kib: i64,
    pub(super) page_bytes: i64,
}

impl Host {
    pub(super) fn read() -> Self {
        // It has two decimals, so its digits are ticks.
        let uptime =
            text_or_empty("/proc/uptime").split(' ').next().and_then(|text| text.replace('.', "").parse().ok());
        Self {
            users: text_or_empty("/etc/passwd"),
            groups: text_or_empty("/etc/group"),
            now: skep_os::clock::now().0 / 1_000_000_000,
            uptime_ticks: uptime.unwrap_or(0),
            memory_kib: (skep_os::memory::total_bytes() / 1024).cast_signed(),
            page_bytes: nix::unistd::sysconf(nix::unistd::SysconfVar::PAGE_SIZE).ok().flatten().unwrap_or(4096),
        }
    }
}

/// A value of a column. Numbers and times are ordered by `rank`, and texts all have the same.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Cell {
    rank: i64,
    pub(super) text: String,
}

impl Field {
    pub(super) fn of(self, process: &Process, host: &Host) -> Cell {
        let number = |rank: i64| Cell { rank, text: rank.to_string() };
        let text = |text: String| Cell { rank: 0, text };
        let ranked = |rank: i64, text: String| Cell { rank, text };
        let tenths = |tenths: i64| format!("{}.{}", tenths / 10, tenths % 10);
        let age_ticks = (host.uptime_ticks - process.start_ticks).max(1);
        let (age, cpu) = (age_ticks / TICKS, process.cpu_ticks / TICKS);
        let cpu_tenths = process.cpu_ticks * 1000 / age_ticks;
        let start = || Date::of(host.now - age);
        let is_of_today = (host.now - age) / DAY == host.now / DAY;
        match self {
            Self::Pid => number(process.pid),
            Self::Thread => number(process.thread),
            Self::Threads => number(process.threads),
            Self::Parent => number(process.parent),
            Self::ProcessGroup => number(process.group),
            Self::Session => number(process.session),
            Self::Foreground => number(process.foreground),
            Self::Uid => number(process.uid),
            Self::User => text(name_in(&host.users, process.uid)),
            Self::RealUid => number(process.real_uid),
            Self::RealUser => text(name_in(&host.users, process.real_uid)),
            Self::Gid => number(process.gid),
            Self::Group => text(name_in(&host.groups, process.gid)),
            Self::RealGid => number(process.real_gid),
            Self::RealGroup => text(name_in(&host.groups, process.real_gid)),
            Self::Name => text(process.name.clone()),
            Self::Command => text(process.program()),
            Self::CpuPercent => ranked(cpu_tenths, tenths(cpu_tenths)),
            Self::WholeCpuPercent => number((cpu_tenths / 10).min(99)),
            Self::MemoryPercent => {
                ranked(process.resident_kib, tenths(process.resident_kib * 1000 / host.memory_kib.max(1)))
            }
            Self::ResidentKib => number(process.resident_kib),
            Self::VirtualKib => number(process.virtual_bytes / 1024),
            Self::VirtualPages => number(process.virtual_bytes / host.page_bytes.max(1)),
            Self::Terminal => text(terminal(process.terminal)),
            Self::State => text(process.state.clone()),
            Self::StateWithFlags => text(state_with_flags(process)),
            // 1: it has forked and not executed a program; 4: it has used root's rights.
            Self::Flags => number((process.flags >> 6) & 7),
            Self::Nice => number(process.nice),
            Self::Priority => number(process.priority),
            Self::ReversedPriority => number(39 - process.priority),
            Self::UnixPriority => number(60 + process.priority),
            Self::Processor => number(process.processor),
            Self::WaitsIn if !process.waits_in.is_empty() => text(process.waits_in.clone()),
            Self::WaitsIn | Self::Address => text("-".to_owned()),
            Self::MinorFaults => number(process.minor_faults),
            Self::MajorFaults => number(process.major_faults),
            Self::CpuTime => ranked(process.cpu_ticks, span(cpu)),
            Self::CpuMinutes => ranked(process.cpu_ticks, format!("{}:{:02}", cpu / 60, cpu % 60)),
            Self::CpuSeconds => number(cpu),
            Self::Age if age < 3600 => ranked(age_ticks, format!("{:02}:{:02}", age / 60, age % 60)),
            Self::Age => ranked(age_ticks, span(age)),
            Self::AgeSeconds => number(age),
            Self::StartMinute if is_of_today => ranked(process.start_ticks, start().time[..5].to_owned()),
            Self::StartSecond if age < DAY => ranked(process.start_ticks, start().time),
            Self::StartMinute | Self::StartSecond => {
                let Date { month, day, .. } = start();
                ranked(process.start_ticks, format!("{month}{day:02}"))
            }
            Self::StartDate => {
                let Date { weekday, month, day, time, year } = start();
                ranked(process.start_ticks, format!("{weekday} {month} {day} {time} {year}"))
            }
        }
    }
}

/// Looks an id up in the text of `/etc/passwd` or `/etc/group`. Without a name, returns the id.
fn name_in(file: &str, id: i64) -> String {
    let id = id.to_string();
    let line = file.lines().find(|line| line.split(':').nth(2) == Some(id.as_str()));
    line.and_then(|line| line.split(':').next()).map_or(id, str::to_owned)
}

fn state_with_flags(process: &Process) -> String {
    let flags = [
        ('<', process.nice < 0),
        ('N', process.nice > 0),
        ('L', process.locked_kib > 0),
        ('s', process.session == process.pid),
        ('l', process.threads > 1),
        ('+', process.group == process.foreground),
    ];
    process.state.chars().chain(flags.into_iter().filter_map(|(flag, is_set)| is_set.then_some(flag))).collect()
}

fn terminal(device: i64) -> String {
    let major = (device >> 8) & 0xfff;
    let minor = (device & 0xff) | ((device >> 12) & 0xfff00);
    match major {
        136..=143 => format!("pts/{}", minor + (major - 136) * 256),
        4 => format!("tty{minor}"),
        _ => "?".to_owned(),
    }
}

/// Formats seconds as `[DAYS-]HH:MM:SS`.
fn span(seconds: i64) -> String {
    let time = format!("{:02}:{:02}:{:02}", seconds / 3600 % 24, seconds / 60 % 60, seconds % 60);
    if seconds < DAY { time } else { format!("{}-{time}", seconds / DAY) }
}

struct Date {
    weekday: &'static str,
    month: &'static str,
    day: usize,
    /// `HH:MM:SS`.
    time: String,
    year: usize,
}

impl Date {
    fn of(seconds: i64) -> Self {
        const MONTHS: [&str; 12] = ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"];
        /// The list begins with the weekday of 1970-01-01.
        const WEEKDAYS: [&str; 7] = ["Thu", "Fri", "Sat", "Sun", "Mon", "Tue", "Wed"];
        let text = Timestamp::from_secs(seconds.max(1)).to_string();
        let part =
            |position: usize| text.split(['-', 'T']).nth(position).and_then(|n| n.parse().ok()).unwrap_or(1_usize);
        Self {
            weekday: WEEKDAYS[usize::try_from(seconds / DAY).unwrap_or(0) % 7],
            month: MONTHS[part(1).clamp(1, 12) - 1],
            day: part(2),
            time: span(seconds.rem_euclid(DAY)),
            year: part(0),
        }
    }
}
