//! Runs a command in the background while a test reads its output, as for `docker logs --follow`.

use std::process::{Command, Stdio};

use crate::{SOON, eventually, last_lines};

/// A command that goes on running while the test reads its output. It is killed when the value is dropped.
pub struct Following {
    child: std::process::Child,
    seen: std::sync::Arc<std::sync::Mutex<String>>,
}

impl Following {
    pub fn start(mut command: Command) -> Self {
        use std::io::Read;
        let mut child = command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().expect("the command runs");
        let mut stdout = child.stdout.take().expect("piped");
        let seen = std::sync::Arc::new(std::sync::Mutex::new(String::new()));
        let store = seen.clone();
        std::thread::spawn(move || {
            let mut buffer = [0; 4096];
            while let Ok(length @ 1..) = stdout.read(&mut buffer) {
                store.lock().expect("no panic holds it").push_str(&String::from_utf8_lossy(&buffer[..length]));
            }
        });
        Self { child, seen }
    }

    /// Sends SIGINT to the command and its plugins, as Ctrl-C does.
    pub fn interrupt(&self) {
        let pid = self.child.id().to_string();
        Command::new("pkill").args(["-INT", "-P", &pid]).status().expect("pkill runs");
        Command::new("kill").args(["-INT", &pid]).status().expect("kill runs");
    }

    pub fn seen(&self) -> String {
        self.seen.lock().expect("no panic holds it").clone()
    }

    #[track_caller]
    pub fn await_text(&self, text: &str) {
        eventually(SOON, &format!("{text:?} in the output"), || self.seen().contains(text));
    }

    /// Waits until the command exits by itself. Returns the exit code.
    #[track_caller]
    pub fn await_end(&mut self) -> i32 {
        let mut code = None;
        eventually(SOON, "the command's end", || {
            code = self.child.try_wait().ok().flatten().map(|s| s.code().unwrap_or(-1));
            code.is_some()
        });
        code.unwrap_or(-1)
    }
}

impl Drop for Following {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let state = self.child.try_wait().ok().flatten().map_or("still running".to_owned(), |end| end.to_string());
            eprintln!("--- the end of a command's output ({state})\n{}", last_lines(&self.seen()));
        }
        if self.child.try_wait().is_ok_and(|end| end.is_none()) {
            // A script's present command would outlive its shell. A stopped shell starts no further one.
            let pid = self.child.id().to_string();
            let _ = Command::new("sh").args(["-c", "kill -STOP $0; pkill -KILL -P $0", &pid]).status();
        }
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
