//! Tests of `docker top`: its options, columns and values must match those of `ps` from procps.

use super::*;

/// Sunday, 3 January 2027, 10:20:00.
const NOW: i64 = 1_798_971_600;

fn process(pid: i64, parent: i64, age_seconds: i64, resident_kib: i64, cmdline: &str) -> Process {
    let name = cmdline.split('\0').next().unwrap().rsplit('/').next().unwrap();
    let start = (1_000_000 - age_seconds) * 100;
    let stat =
        format!("{pid} ({name}) S {parent} 10 10 34819 10 4194560 7 0 1 0 6000 500 0 0 20 0 1 0 {start} 2990080 0");
    let status = format!("Uid:\t0\t33\t33\t33\nGid:\t5\t5\t5\t5\nVmRSS:\t{resident_kib} kB\n");
    Process::parse(&stat, &status, cmdline).unwrap()
}

fn shown(options: &str, hides_arguments: bool) -> Vec<String> {
    let host = Host {
        users: "root:x:0:0::/:\nwww-data:x:33:33::/:\n".to_owned(),
        groups: String::new(),
        now: NOW,
        uptime_ticks: 100_000_000,
        memory_kib: 100_000,
        page_bytes: 4096,
    };
    let processes = vec![
        process(12, 10, 130, 900, "sleep\09\0"),
        process(10, 1, 200_000, 1500, "/bin/db\0--password\0secret\0"),
        process(11, 1, 650, 10_000, "sh\0"),
    ];
    let top = table(processes, &Options::parse(options).unwrap(), &host, hides_arguments);
    [top.titles].iter().chain(&top.processes).map(|cells| cells.join("|")).collect()
}

#[test]
fn the_columns_that_jenkins_asks_for_are_listed_in_every_spelling() {
    for options in ["-eo pid,comm", "-opid,comm", "axo pid,comm", "-e -o pid -o comm:20", "--format=pid,comm"] {
        assert_eq!(shown(options, false), ["PID|COMMAND", "10|db", "11|sh", "12|sleep"], "{options}");
    }
}

#[test]
fn the_usual_options_give_the_titles_of_procps() {
    let user = "USER PID %CPU %MEM VSZ RSS TTY STAT START TIME COMMAND";
    for (options, titles) in [
        ("", "UID PID PPID C STIME TTY TIME CMD"),
        ("-efww", "UID PID PPID C STIME TTY TIME CMD"),
        ("-e", "PID TTY TIME CMD"),
        ("-eF", "UID PID PPID C SZ RSS PSR STIME TTY TIME CMD"),
        ("-el", "F S UID PID PPID C PRI NI ADDR SZ WCHAN TTY TIME CMD"),
        ("-eLf", "UID PID PPID LWP C NLWP STIME TTY TIME CMD"),
        ("-T", "PID SPID TTY TIME CMD"),
        ("-O rss", "PID RSS S TTY TIME COMMAND"),
        ("-x", "PID TTY STAT TIME COMMAND"),
        ("axjf", "PPID PID PGID SID TTY TPGID STAT UID TIME COMMAND"),
        ("aux", user),
        ("auxww", user),
        ("-aux", user),
        ("-o pid,comm=NAME", "PID NAME"),
    ] {
        assert_eq!(shown(options, false)[0], titles.replace(' ', "|"), "{options}");
    }
}

#[test]
fn values_have_the_forms_of_procps() {
    assert_eq!(shown("aux", false)[1], "www-data|10|0.0|1.5|2920|1500|pts/3|Ss+|Jan01|1:05|/bin/db --password secret");
    assert_eq!(shown("-ef", false)[3], "www-data|12|10|50|10:17|pts/3|00:01:05|sleep 9");
    let times = shown("-o ruser,group,etime,etimes,start,lstart", false);
    assert_eq!(times[1], "root|5|2-07:33:20|200000|Jan01|Fri Jan 1 02:46:40 2027");
    assert_eq!(times[3], "root|5|02:10|130|10:17:50|Sun Jan 3 10:17:50 2027");
}

#[test]
fn processes_are_sorted_by_value_and_shown_as_a_tree() {
    assert_eq!(shown("-o rss --sort=-%mem", false)[1..], ["10000", "1500", "900"]);
    assert_eq!(shown("o pid k ppid,-pid", false)[1..], ["11", "10", "12"]);
    assert_eq!(shown("fco pid,args", false)[1..], ["10|db", "12|\\_ sleep", "11|sh"]);
}

#[test]
fn arguments_are_only_in_the_last_column_and_can_be_hidden() {
    assert_eq!(shown("-o args,cmd,command", false)[1], "/bin/db|/bin/db|/bin/db --password secret");
    assert_eq!(shown("-o args,pid", false)[1], "/bin/db|10");
    assert_eq!(shown("-o pid,args", true)[1], "10|/bin/db");
}

#[test]
fn options_that_are_not_carried_out_are_refused_by_name() {
    for (options, text) in [
        ("auxe", "option \"e\" of ps is not supported"),
        ("-u root", "option \"-u\" of ps is not supported"),
        ("--no-headers", "option \"--no-headers\" of ps is not supported"),
        ("-o pid,environ", "column \"environ\" of ps is not supported"),
        ("-eo", "needs a list of columns"),
        ("-efo pid", "conflicting format options"),
        (&"w".repeat(513), "longer than 512 bytes"),
    ] {
        let error = Options::parse(options).unwrap_err().to_string();
        assert!(error.contains(text), "{options}: {error}");
    }
}

#[test]
fn a_process_cannot_write_control_characters_to_the_terminal() {
    let process = process(1, 0, 0, 0, "a\x1b) b\0two\nlines\0");
    assert_eq!((process.name.as_str(), process.command_line().as_str()), ("a?) b", "a?) b two lines"));
}

#[test]
fn this_process_and_its_threads_are_read_from_the_kernel() {
    let pid = i32::try_from(std::process::id()).unwrap();
    let own = |options: &str| list(&[pid, i32::MAX], &Options::parse(options).unwrap(), false).processes;
    assert_eq!(own("-o pid,ppid"), [[pid.to_string(), std::os::unix::process::parent_id().to_string()]]);
    assert!(own("-Lo pid,tid").contains(&vec![pid.to_string(), nix::unistd::gettid().to_string()]));
}

proptest::proptest! {
    #[test]
    fn options_are_parsed_without_a_panic(text in "(-|--sort|--format|[aefkoOuxé=:,+ ]|pid|args){0,8}") {
        if Options::parse(&text).is_ok() {
            shown(&text, false);
        }
    }
}
