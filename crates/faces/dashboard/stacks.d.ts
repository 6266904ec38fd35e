// The types of the routes below /skep/stacks: crates/pure/model/src/monitoring/overview/stacks.rs,
// crates/pure/model/src/deploys/stack/plan.rs and crates/pure/api/src/stack.rs.

interface StackRow extends Record<"Revision" | "Services" | "Running" | "Desired", number> {
  id: string;
  Name: string;
  Health: Health;
  DeployedAt: string;
  Author: string;
  Deploying: boolean;
  Edited: boolean;
  DeployFailure: string;
  Git: GitRow | null;
  PreviewOf: string;
  /** The commit that runs. That of `Git` is the last one that was tried. */
  Commit: CommitRow | null;
}

type CommitRow = Record<"Hash" | "Branch" | "Subject", string> & { HasChanges: boolean };

interface GitRow extends Record<"URL" | "Branch" | "Path" | "Author" | "Commit" | "Error", string> {
  IntervalSeconds: number;
  WaitsForCI: boolean;
  Waiting: string;
  StatusError: string;
}

interface StackDetail {
  Services: StackMember[];
  Volumes: StackVolume[];
  RollbackTo: number;
}

interface StackMember extends Record<"Ports" | "Networks" | "Secrets" | "Configs" | "Nodes", string[]> {
  ID: string;
  ShortName: string;
  Service: ServiceRow;
  Depth: number;
  Gates: { Service: string; Condition: string }[];
  Routes: Record<"Rule" | "URL" | "Problem", string>[];
  Mounts: MountRow[];
}

type MountRow = Record<"Kind" | "Source" | "Target" | "Data", string> & { ReadOnly: boolean };
type StackVolume = { Name: string; Health: Health; Home: string; Bytes: number | null };

interface RevisionRow extends Record<"CreatedAt" | "EndedAt" | "Author" | "Origin" | "Description" | "Commit", string> {
  Number: number;
  Outcome: Health;
  Current: boolean;
  Changed: string[];
  HasFiles: boolean;
  Branch: string;
  HasChanges: boolean;
}

interface DeployProgress {
  Revision: number;
  Phase: string;
  Summary: string;
  Services: ProgressRow[];
  Failure: FailureReport | null;
  End: DeployEnd | null;
}

type ProgressRow = Record<"Name" | "Step" | "Detail", string> & { Tone: Tone; Ready: number; Wanted: number };
type DeployEnd = { Outcome: Health; Notes: string[] };

interface FailureReport extends Record<"Service" | "Reason" | "Task" | "LinesError", string> {
  Findings: Finding[];
  Lines: string[];
}

interface StackPlan {
  Revision: number;
  Basis: string;
  Data: { Changes: string[]; Notes: string[]; Remarks?: string[]; NeedsConfirmation?: boolean; IsTried?: boolean };
  Services: ServicePlan[];
  Others: string[];
  Warnings: string[];
}

interface ServicePlan extends Record<"Overwritten" | "After" | "Starts" | "Stops" | "Problems", string[]> {
  Name: string;
  Action: "keep" | "create" | "update" | "run" | "replace" | "remove";
  Changes: Record<"Field" | "Old" | "New", string>[];
  HasDowntime: boolean;
}

interface DeployReply {
  Revision: number;
  Changed: boolean;
  End: DeployEnd | null;
  Warnings: string[];
  Webhook: { Path: string; Secret: string } | null;
}

type FileProblem = { Error: boolean; File: string; Line: number; Column: number; Message: string };
type CheckReply = { Valid: boolean; Problems: FileProblem[]; Services: string[] };
type RevisionFiles = { Revision: number; Files: Record<string, string>; Profiles: string[]; Hidden: string[] };
type VariableRow = { Name: string; Value: string | null; Secret: boolean; Origin: string; Waiting: boolean };
type VariableList = { Revision: number; TakenDown: boolean; Variables: VariableRow[] };
type TemplateRow = { Name: string; Description: string; Files: Record<string, string> };

// The types of the routes below /skep/catalogue: crates/pure/catalogue/src/bodies.rs.

type CatalogueList = { Source: string; Templates: CatalogueRow[]; Skipped: Record<string, string> };

interface CatalogueRow extends Record<"Name" | "Title" | "Description" | "Version", string> {
  Tags: string[];
  HostAccess: string[];
}

interface TemplateProject extends Record<"LacksValues" | "Files", Record<string, string>> {
  Template: CatalogueRow;
  LacksDomain: boolean;
}
