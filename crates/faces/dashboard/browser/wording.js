// Tests of sentences whose causes a lab cannot produce, such as a host without memory. viewing.test.js runs them.
import assert from "node:assert/strict";
import { test } from "node:test";
import { fitAnswer } from "../web/lib/fit.js";
import { relative, TIME_IN_TEXT, withoutAcmeCodes } from "../web/lib/format.js";
import { dataName, dataOfStack, haltedServices } from "../web/stacks/answers.js";

const GIB = 2 ** 30;

/** @type {(Name: string, used: number, reserved?: number) => import("../web/lib/fit.js").Host} */
const host = (Name, used, reserved = 0) => ({
  Name,
  Cpus: 8,
  ReservedCpus: 0,
  Memory: 4 * GIB,
  UsedMemory: used * GIB,
  ReservedMemory: reserved * GIB,
});

test("memory that is used or reserved is no room for another task", () => {
  assert.equal(
    fitAnswer([host("a", 1, 2), host("b", 3)], 1, GIB),
    "Yes. There is room for 3 such tasks: 2 on a and 1 on b.",
  );
  assert.equal(fitAnswer([host("a", 3.5)], 1, GIB), "No. No node has 1 CPU and 1\u00a0GiB of memory free.");
});

test("a host whose memory is used up has no room, even for a task that asks only for CPUs", () => {
  assert.equal(
    fitAnswer([host("a", 4), host("b", 1)], 4, 0),
    "Yes. There is room for 2 such tasks on b. a has no room, because its memory is used up.",
  );
});

test("the answer says so if the memory use of a host is not known", () => {
  assert.equal(
    fitAnswer([host("a", Number.NaN, 1), host("b", 3)], 1, GIB),
    "Yes. There is room for 4 such tasks: 3 on a and 1 on b. " +
      "The memory use of a is not known, so only reservations are counted there.",
  );
});

test("the errors of a certificate authority lose their codes", () => {
  for (const [raw, plain] of Object.entries({
    "API error: Could not resolve URL (urn:ietf:params:acme:error:malformed).":
      "the certificate authority reports: Could not resolve URL.",
    "API error (urn:ietf:params:acme:error:tls) with the challenge tls-alpn-01":
      'the certificate authority reports the error "tls" with the challenge tls-alpn-01',
    "API error: see `API error: x` (urn:ietf:params:acme:error:dns)":
      "the certificate authority reports: see `API error: x`",
    "API error: a message that was cut (urn:ietf:params:acme:er":
      "the certificate authority reports: a message that was cut",
  })) {
    assert.equal(withoutAcmeCodes(raw), plain);
  }
});

test("a time is written as its distance from now", () => {
  /** @param {number} seconds */
  const after = (seconds) => relative(new Date(Date.now() + seconds * 1000).toJSON());
  assert.deepEqual([-330, 2, 12_600].map(after), ["5 minutes ago", "0 seconds ago", "in 3 hours"]);
});

test("the text of other programs and of commands stays as it is", () => {
  for (const text of [
    "API error: unknown grant urn:ietf:params:oauth:grant-type:jwt-bearer",
    "API error: try `grep urn:ietf:params:acme:error log`",
  ]) {
    assert.equal(withoutAcmeCodes(text), text);
  }
});

test("a time is found only where it is a word of its own", () => {
  const time = "2027-01-05T03:00:00Z";
  /** @param {string} text */
  const found = (text) => text.match(TIME_IN_TEXT)?.[1];
  for (const text of [time, `from ${time}, but`, `${time}: failed`, `(since ${time}).`])
    assert.equal(found(text), time);
  assert.equal(found(`It ends at ${time}.`), `at ${time}`);
  for (const text of [`dump-${time}.sql`, `at ${time}.sql`, `time=${time} x`, `/a/${time}`, `${time}/a`]) {
    assert.equal(found(text), undefined);
  }
});

test("only a service that has exited or is scaled to 0 makes a stack partly up", () => {
  /** @type {Record<string, Tone>} */
  const tones = {
    running: "good",
    completed: "good",
    scheduled: "good",
    paused: "idle",
    template: "idle",
    exited: "idle",
    stopped: "idle",
  };
  const services = Object.entries(tones).map(([State, Tone]) => ({ Health: { State, Tone, Summary: "" } }));
  assert.deepEqual(
    haltedServices(services).map(({ Health }) => Health.State),
    ["exited", "stopped"],
  );
});

/** @type {(Source: string, ReadOnly?: boolean) => MountRow} */
const mount = (Source, ReadOnly = false) => ({
  Kind: Source.startsWith("/") ? "bind" : "volume",
  Source,
  Data: Source,
  Target: "/data",
  ReadOnly,
});

/**
 * Returns the names of the rows of the stack `shop`, and its mounts that were not checked. Its service runs on node1.
 * @type {(Mounts: MountRow[], ...status: Partial<DataRow>[]) => string[][]}
 */
function dataOfShop(Mounts, ...status) {
  const detail = { Services: [{ Mounts, Nodes: ["node1"] }], Volumes: [] };
  const { rows, unchecked } = dataOfStack("shop", detail, /** @type {DataRow[]} */ (status));
  return [rows.map((row) => row.Name), unchecked];
}

test("a writable mount without a row in the backup status is not checked", () => {
  const mounts = [mount("shop_db"), mount("shop_cache"), mount("/srv/files")];
  assert.deepEqual(dataOfShop(mounts, { Name: "shop_db", Stack: "shop" }), [["shop_db"], ["shop_cache", "/srv/files"]]);
});

test("sockets, read-only mounts and mounts that end with their task need no row", () => {
  const mounts = [{ ...mount("/var/run/docker.sock"), Data: "" }, mount("/srv/site", true), mount("")];
  assert.deepEqual(dataOfShop(mounts), [[], []]);
});

test("a folder is found under another stack, and by its marker volume", () => {
  assert.deepEqual(dataOfShop([mount("/srv/files")], { Name: "/srv/files", Stack: "blog" }), [["/srv/files"], []]);
  const own = { Name: "shop_host-srv-data-1f0c99a2", Kind: "folder", Stack: "shop" };
  assert.deepEqual(dataOfShop([mount("/srv/data/a"), mount("/srv/data-old")], own), [[own.Name], ["/srv/data-old"]]);
  const other = { Name: "blog_host-srv-data-1f0c99a2", Kind: "folder", Stack: "blog" };
  assert.deepEqual(dataOfShop([mount("/srv/data")], { ...other, Node: "node1" }), [[other.Name], []]);
  assert.deepEqual(dataOfShop([mount("/srv/data")], { ...other, Node: "node2" }), [[], ["/srv/data"]]);
});

test("a volume that is bound to a folder has the folder's row", () => {
  const mounts = [{ ...mount("shop_files"), Data: "/srv/files" }];
  assert.deepEqual(dataOfShop(mounts, { Name: "/srv/files", Stack: "shop" }), [["/srv/files"], []]);
  const marker = { Name: "shop_host-srv-files-1f0c99a2", Kind: "folder", Stack: "shop" };
  assert.deepEqual(dataOfShop(mounts, marker), [[marker.Name], []]);
  assert.equal(dataName(/** @type {DataRow} */ (marker), { Services: [{ Mounts: mounts }] }), "/srv/files");
});

test("a template finds the volumes of its own stack only", () => {
  const status = [
    { Name: "db-1", Stack: "shop" },
    { Name: "db-2", Stack: "blog" },
  ];
  assert.deepEqual(dataOfShop([mount("db-{{.Task.Slot}}")], ...status), [["db-1"], []]);
});
