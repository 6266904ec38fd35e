// Facts about a stack that several of its views tell.

/**
 * A stack that was removed while it had volumes keeps its history, and has no services.
 * @param {StackRow} [stack]
 */
export const isTakenDown = (stack) => stack?.Health.State === "taken down";

/** @param {string} hash */
export const shortHash = (hash) => hash.slice(0, 7);

/** @param {Omit<CommitRow, "Subject">} commit */
export const describeCommit = ({ Hash, Branch, HasChanges }) =>
  `commit ${shortHash(Hash)}${Branch ? ` on ${Branch}` : ""}${HasChanges ? ", with uncommitted changes" : ""}`;
