// Places a stack's services in columns by their depth, so that the line of a gate crosses no card.

/**
 * A slot holds a service, or is a lane: a gap through which a gate's line passes a column.
 * @typedef {{ id: string, member?: StackMember, from: string[] }} Slot `from` names slots of the column before
 * @typedef {{ slots: string[], source: string, target: string }} Line
 */

/**
 * @param {StackMember[]} members
 * @returns {{ columns: Slot[][], lines: Line[], loose: StackMember[] }} `loose` are the services without any gate
 */
export function layOut(members) {
  const depths = new Map(members.map((member) => [member.Service.Name, member.Depth]));
  const awaited = new Set(members.flatMap((member) => member.Gates.map((gate) => gate.Service)));
  /** @param {StackMember} member */
  const isLoose = (member) => member.Gates.length === 0 && !awaited.has(member.Service.Name);
  /** @type {Slot[][]} */
  const columns = [];
  /** @type {(depth: number, slot: Slot) => void} */
  function place(depth, slot) {
    while (columns.length <= depth) columns.push([]);
    if (!columns[depth].some((other) => other.id === slot.id)) columns[depth].push(slot);
  }

  /** @type {Line[]} */
  const lines = [];
  for (const member of members.filter((member) => !isLoose(member))) {
    const target = member.Service.Name;
    const from = [];
    for (const { Service: source } of member.Gates.filter((gate) => depths.has(gate.Service))) {
      const slots = [source];
      // All lines from one service share their lanes.
      for (let depth = (depths.get(source) ?? 0) + 1; depth < member.Depth; depth++) {
        place(depth, { id: `${source} ${depth}`, from: slots.slice(-1) });
        slots.push(`${source} ${depth}`);
      }
      from.push(...slots.slice(-1));
      lines.push({ slots: [...slots, target], source, target });
    }
    place(member.Depth, { id: target, member, from });
  }

  // Sorting each column by the mean place of its predecessors avoids most crossings.
  for (let depth = 1; depth < columns.length; depth++) {
    const before = columns[depth - 1].map((slot) => slot.id);
    /** @param {Slot} slot */
    const mean = ({ from }) => from.reduce((sum, id) => sum + before.indexOf(id), 0) / Math.max(1, from.length);
    columns[depth].sort((a, b) => mean(a) - mean(b));
  }
  return { columns, lines, loose: members.filter(isLoose) };
}
