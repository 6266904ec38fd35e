// A stack's quota, beside the most that its services may use.
import { bytes } from "../lib/format.js";
import { useGet } from "../lib/load.js";
import { swarm } from "../lib/swarm.js";
import { meta } from "../parts/basics.js";

/** @type {[keyof QuotaAmounts, string, (amount: number) => string][]} */
const AMOUNTS = [
  ["NanoCpus", "CPUs", (nanos) => String(nanos / 1e9)],
  ["MemoryBytes", "memory", bytes],
  ["Replicas", "replicas", String],
];

/** @param {{ stack: string }} props */
export function Quota({ stack }) {
  /** @type {QuotaRow[] | undefined} */
  const quotas = useGet("/skep/quotas", swarm.Index).data;
  const quota = quotas?.find((row) => row.Stack === stack);
  if (!quota) return null;
  const shares = AMOUNTS.map(([key, title, words]) => {
    const used = quota.Used[key];
    const limit = quota.Limits[key];
    if (limit === null) return null;
    const share = used === null ? `${words(limit)}, but a service has no limit` : `${words(used)} of ${words(limit)}`;
    return `Quota of ${title}: ${share}`;
  });
  return meta(...shares);
}
