// The swarm's backup target, with the runs and the snapshots of all volumes.
import { isAdmin, isOperator, put, remove } from "../lib/api.js";
import { html } from "../lib/html.js";
import { backupTarget, swarm } from "../lib/swarm.js";
import { backUpAction, backupState, jobBar, Runs, Snapshots, SWARM_STATE } from "../parts/backups.js";
import { copyable, empty, facts, heading, tabs } from "../parts/basics.js";
import { action, ask, field, reviewButton } from "../parts/dialog.js";
import { Consequences, sentences } from "../parts/previews.js";
import { Protection } from "../parts/protection.js";

const TARGET = "/skep/backup-target";
const OPTIONAL = { required: false, spellcheck: false, autocomplete: "off" };

/**
 * @param {TargetRow} [target]
 * @param {boolean} [second]
 */
function targetForm(target, second) {
  return html`
    ${field("URL", { spellcheck: false, defaultValue: target?.URL })}
    <small>
      <code>/FOLDER</code> that is the same on every node, <code>s3:https://HOST/BUCKET/PREFIX</code> or${" "}
      <code>sftp://USER@HOST/PATH</code>. ${target && "With the same URL, an empty field keeps its value."}
    </small>
    ${!second && field("Schedule", { ...OPTIONAL, defaultValue: target?.Schedule, placeholder: "@daily, 30 2 * * * (UTC) or off" })}
    ${!second && field("Keep", { ...OPTIONAL, defaultValue: target?.Keep, placeholder: "such as daily=7,weekly=4" })}
    ${field("Recovery key", { ...OPTIONAL, type: "password", placeholder: "only for a target that has backups" })}
    <details>
      <summary>S3</summary>
      <div class="stack">
        ${field("Access key", OPTIONAL)} ${field("Secret key", { ...OPTIONAL, type: "password" })}
        ${field("Region", { ...OPTIONAL, placeholder: target?.Region })}
        <label>Address of the bucket
          <select name="VirtualHost">
            <option value="null">${target?.Kind === "s3" ? "unchanged" : "default"}</option>
            <option value="false">HOST/BUCKET</option>
            <option value="true">BUCKET.HOST</option>
          </select>
        </label>
      </div>
    </details>
    <details>
      <summary>SFTP</summary>
      <div class="stack">
        ${field("Private key", { ...OPTIONAL, rows: 4, placeholder: "without a passphrase" }, "textarea")}
        ${field("Host key", { ...OPTIONAL, placeholder: target?.HostKey || "ssh-ed25519 AAAA…" })}
      </div>
    </details>`;
}

/** @param {Json} values */
async function setTarget(values) {
  const { RecoveryKey, Warnings } = await put(TARGET, {
    URL: values.URL.trim(),
    Second: values.Second,
    Schedule: values.Schedule,
    Keep: values.Keep,
    RecoveryKey: values["Recovery key"],
    Access: {
      AccessKey: values["Access key"].trim(),
      SecretKey: values["Secret key"].trim(),
      Region: values.Region,
      VirtualHost: JSON.parse(values.VirtualHost),
      SSHKey: values["Private key"],
      HostKey: values["Host key"],
    },
  });
  if (RecoveryKey) ask({ title: "Recovery key", body: [sentences(Warnings), copyable(RecoveryKey)] });
  else if (Warnings.length > 0) ask({ title: "Backup target", body: sentences(Warnings) });
  return "The backup target is set.";
}

const removeAction = (second = false) =>
  action(
    "Remove",
    second ? "the second target" : "the target",
    html`<${Consequences} dryRun=${() => remove(`${TARGET}?dryRun=1&second=${second}`).then((response) => response.json())} />`,
    () => remove(`${TARGET}?second=${second}`),
  );

/** The user has the new key before the swarm takes it, so a lost answer cannot take the key along. */
async function reviewKeyChange() {
  const plan = await put(`${TARGET}/key?dryRun=1`, {});
  async function run() {
    const { Warnings } = await put(`${TARGET}/key`, { RecoveryKey: plan.RecoveryKey });
    const news = Warnings.filter((/** @type {string} */ text) => !plan.Warnings.includes(text));
    if (news.length > 0) ask({ title: "Recovery key", body: sentences(news) });
    return "All backups have the new recovery key.";
  }
  const advice = "Save this key outside the swarm: it is shown only now. Keep the old key until the change has ended.";
  const body = [
    sentences([advice]),
    copyable(plan.RecoveryKey),
    sentences(plan.Warnings),
    field("I have saved the new key", { type: "checkbox" }),
  ];
  ask({ title: "Replace key of the backups", verb: "Replace key", body, run });
}

const changeKeyAction = () => reviewButton("Replace key", reviewKeyChange, "of the backups");

/** @param {PageProps} props */
export function Backups({ path }) {
  const target = backupTarget();
  if (!target) {
    return [
      heading("Backups", isAdmin() && action("Set", "the target", targetForm(), setTarget)),
      empty(
        "Archive",
        "Nothing is backed up.",
        "The swarm has no backup target. An admin sets one: a folder, S3 or SFTP.",
      ),
      html`<${Protection} trigger=${swarm.Index} />`,
    ];
  }
  const second = swarm.BackupTarget.get("second");
  const setSecond = action(second ? "Change" : "Add", "the second target", targetForm(second, true), (values) =>
    setTarget({ ...values, Second: true }),
  );
  const lastBackups = [target.SwarmState, ...[...swarm.Volumes.values()].map((volume) => volume.Backup)];
  const trigger = lastBackups.map((backup) => backup?.LastGood?.ID).join();
  return html`
    ${heading("Backups", isOperator() && backUpAction("volumes", { All: true }))}
    <${Protection} trigger=${swarm.Index} />
    <div class="row">
      <h2>Target</h2>
      ${isAdmin() && [action("Change", "the target", targetForm(target), setTarget), changeKeyAction(), removeAction()]}
    </div>
    ${facts({
      URL: target.URL,
      Region: target.Region,
      "Virtual host": target.VirtualHost && "yes",
      "Host key": target.HostKey,
      Schedule: target.Schedule || "none",
      Keep: target.Keep.replaceAll(",", ", "),
    })}
    <div class="row">
      <h2>Second target</h2>
      ${isAdmin() && [setSecond, second && removeAction(true)]}
    </div>
    ${second ? facts({ URL: second.URL }) : html`<p class="card dim">There is no second target.</p>`}
    <div class="row">
      <h2>The swarm's state</h2>
      ${isAdmin() && backUpAction("the swarm's state", { Volumes: [SWARM_STATE] })}
    </div>
    ${backupState(target.SwarmState)} ${jobBar(target.Job)}
    ${tabs("#/backups", path[0], {
      Runs: html`<${Runs} trigger=${swarm.Index} />`,
      Snapshots: isOperator() && html`<${Snapshots} query="" trigger=${trigger} />`,
      Second: second && isOperator() && html`<${Snapshots} key="second" query="" trigger=${trigger} second />`,
    })}`;
}
