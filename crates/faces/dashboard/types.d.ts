// Types that all modules share. The rows are those of crates/pure/model/src/monitoring/overview.rs, each with its key
// as `id`.

/** An object of Docker's API. */
type Json = ReturnType<typeof JSON.parse>;
type Content = import("preact").ComponentChildren;
type Usage = Record<"Cpu" | "Memory" | "Disk" | "Received" | "Sent" | "Read" | "Written", number>;
type Finding = { Says: string; Advice?: string };
type Tone = "idle" | "good" | "busy" | "warning" | "bad";
type Health = { State: string; Tone: Tone; Summary: string };
type SearchHit = Record<"Kind" | "ID" | "Name" | "Detail", string>;
type LogLine = { Time: string; Source: string; Stderr: boolean; Text: string };
type RequestCounts = Record<"Requests" | "Errors" | "Refused" | "Seconds" | "Slow", number>;
type TrafficRow = { id: string; Service: string; Route: string };
type TimelineEntry = Record<"ID" | "Time" | "Kind" | "Subject" | "Text", string> & { Tone: Tone; Lines: string[] };
type AlertRow = Record<"ID" | "Message" | "Page" | "SilencedUntil", string>;
type SettingRow = Record<"Key" | "Value" | "Default" | "Description", string>;
type SilenceRow = Record<"Subject" | "Until", string>;
type PathRow = { Peer: string; Kind: string; Via: string; RoundTripMs: number };

interface NodeRow {
  id: string;
  Name: string;
  Address: string;
  Paths: PathRow[];
  Role: string;
  Leader: boolean;
  State: string;
  Availability: string;
  Cpus: number;
  Memory: number;
  Disk: number;
  ReservedCpus: number;
  ReservedMemory: number;
  UnlistedTasks: number;
  Problem: string;
  Labels: Record<string, string>;
}

interface ServiceRow {
  id: string;
  Name: string;
  Stack: string;
  Owner: string;
  Image: string;
  Mode: string;
  Running: number;
  Desired: number;
  Ports: string;
  Health: Health;
  Finding: Finding | null;
  Failing: boolean;
  Automation: AutomationRow[];
}

type AutomationRow = Record<"Service" | "Feature" | "Rule" | "State" | "Problem", string>;
type DecisionRow = Record<"Time" | "Feature" | "Decision", string>;
type QuotaAmounts = Record<"NanoCpus" | "MemoryBytes" | "Replicas", number | null>;
type QuotaRow = { Stack: string; Limits: QuotaAmounts; Used: QuotaAmounts };

interface ScheduledRunRow extends Record<"Due" | "Started" | "Duration" | "State" | "Reason" | "Node", string> {
  Run: number;
  Command: string;
  ExitCode: number | null;
  Output: string | null;
}

interface AutomationDetail {
  Features: AutomationRow[];
  Decisions: DecisionRow[];
  Runs: ScheduledRunRow[];
  Upcoming: string[];
  IsScheduled: boolean;
}

interface TaskRow {
  id: string;
  Name: string;
  Pod?: string;
  Service: string;
  Image: string;
  Node: string;
  State: string;
  Error: string;
  Since: string;
  Outdated: boolean;
  Containers?: PodContainerRow[];
}

type PodContainerRow = Record<"Name" | "ID" | "Role" | "Image" | "State" | "Reason", string> & {
  Tone: Tone;
  Restarts: number;
};

type BlobRow = Record<"Name" | "ID" | "Stack" | "UpdatedAt", string> & { Version: number; Services: string[] };

type CopyRow = Record<"Node" | "NodeID" | "Key" | "State" | "SetAsideAt" | "RemoveAt", string> & {
  Bytes: number | null;
};
type DrainedVolume = { Name: string; Bytes: number | null; Outcome: string };

interface VolumeRow {
  id: string;
  Name: string;
  Stack: string;
  State: string;
  Summary: string;
  Failing: boolean;
  Home: string;
  HomeID: string;
  Bytes: number | null;
  Users: { Name: string; ServiceID: string }[];
  Waiting: string[];
  Obstacle: string;
  Copies: CopyRow[];
  EarlierStates?: StateRow[];
  Moving: { To: string; DoneBytes: number; TotalBytes: number; Progress: string } | null;
  Failure: { At: string; Reason: string; RetryAt: string } | null;
  Backup: BackupRow | null;
  Job: JobRow | null;
  Standby: StandbyRow | null;
  Failover: { Summary: string } | null;
  Replication: ReplicationRow | null;
}

type StateRow = Record<"ID" | "Kind" | "Moment" | "Place", string>;

interface ReplicationRow extends Record<"State" | "Summary" | "Filling", string> {
  Failing: boolean;
  Bytes: number | null;
  UsedBytes: number | null;
  Copies: BlockCopyRow[];
  Takeover: { Summary: string } | null;
}

interface BlockCopyRow extends Record<"Node" | "NodeID" | "Key" | "Role" | "State", string> {
  Percent: number | null;
}

interface StandbyRow extends Record<"State" | "Summary" | "Node" | "NodeID" | "Moment", string> {
  Failing: boolean;
  Usable: boolean;
  EverySeconds: number;
  Bytes: number | null;
  PauseSeconds: number | null;
  Group: string[];
}

interface TargetRow extends Record<"URL" | "Kind" | "Region" | "HostKey" | "Schedule" | "Keep", string> {
  VirtualHost: boolean;
  SwarmState: BackupRow;
  Job: JobRow | null;
}

interface BackupRow extends Record<"State" | "Summary" | "Schedule" | "NextDue" | "TriedAt", string> {
  Failing: boolean;
  LastGood: SnapshotRow | null;
  Failure: FailedBackup | null;
  UpkeepFailure: FailedBackup | null;
}

type FailedBackup = { At: string; Reason: string; Attempts: number; RetryAt: string };
type SnapshotRow = Record<"Volume" | "ID" | "Moment" | "Host" | "Consistency" | "Remark", string> & {
  Revision: number;
  Files: number;
  Bytes: number;
};
type SnapshotFile = Record<"Path" | "Kind" | "Modified", string> & { Bytes: number };
type DataRow = Record<
  | "Name"
  | "Kind"
  | "Stack"
  | "Node"
  | "Protection"
  | "Schedule"
  | "LastBackup"
  | "TriedAt"
  | "Proved"
  | "WouldLose"
  | "Note",
  string
>;
type BackupCheckRow = { Stack: string; PassedAt: string; Progress: string; Failure: object | null; Summary: string };
type BackupStatus = { Rehearsal: boolean; Data: DataRow[]; Notes: string[]; Checks?: BackupCheckRow[] };
type RunRow = { ID: string; CreatedAt: string; Jobs: JobRow[] };
type JobRow = Record<"Kind" | "Volume" | "State" | "Progress", string> & {
  DoneBytes: number;
  TotalBytes: number | null;
};

/** A title, the value for sorting, filtering and CSV, and what is shown if that differs. */
type Column<T> = [string, (row: T) => string | number, ((row: T) => Content)?];

/** The parts of the URL after the page's name. */
type PageProps = { path: string[] };
