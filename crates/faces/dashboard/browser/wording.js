// Tests of sentences whose causes a lab cannot produce, such as a host without memory. viewing.test.js runs them.
import assert from "node:assert/strict";
import { test } from "node:test";
import { fitAnswer } from "../web/lib/fit.js";
import { relative, withoutAcmeCodes } from "../web/lib/format.js";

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

test("the errors of a certificate authority lose their codes", () => {
  for (const [raw, plain] of Object.entries({
    "API error: Could not resolve URL (urn:ietf:params:acme:error:malformed).":
      "the certificate authority reports: Could not resolve URL.",
    "API error (urn:ietf:params:acme:error:tls) with the challenge tls-alpn-01":
      'the certificate authority reports the error "tls" with the challenge tls-alpn-01',
    "API error: a message that was cut (urn:ietf:par": "the certificate authority reports: a message that was cut",
  })) {
    assert.equal(withoutAcmeCodes(raw), plain);
  }
});

test("a time is written as its distance from now", () => {
  /** @param {number} seconds */
  const after = (seconds) => relative(new Date(Date.now() + seconds * 1000).toJSON());
  assert.deepEqual([-330, 2, 12_600].map(after), ["5 minutes ago", "0 seconds ago", "in 3 hours"]);
});
