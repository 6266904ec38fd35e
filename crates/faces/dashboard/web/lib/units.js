// The API counts in nanoseconds and bytes. People edit `30s` and `512M`, as in a stack file.

/** Each unit with its size, the largest first. */
const DURATION = { h: 3600e9, m: 60e9, s: 1e9, ms: 1e6 };
const SIZE = { G: 2 ** 30, M: 2 ** 20, K: 2 ** 10 };

/**
 * The objects of a spec that have such numbers, with their keys. A label of the same name stays as it is.
 * @param {Json} spec
 * @returns {[Json, Record<string, number>, ...string[]][]}
 */
const places = ({ UpdateConfig, RollbackConfig, TaskTemplate: task }) => [
  [UpdateConfig, DURATION, "Delay", "Monitor"],
  [RollbackConfig, DURATION, "Delay", "Monitor"],
  [task.RestartPolicy, DURATION, "Delay", "Window"],
  [task.ContainerSpec, DURATION, "StopGracePeriod"],
  [task.ContainerSpec.Healthcheck, DURATION, "Interval", "Timeout", "StartPeriod", "StartInterval"],
  [task.Resources?.Limits, SIZE, "MemoryBytes"],
  [task.Resources?.Reservations, SIZE, "MemoryBytes"],
];

/** @type {(spec: Json, convert: (value: Json, units: Record<string, number>, key: string) => unknown) => void} */
function convertAll(spec, convert) {
  for (const [object, units, ...keys] of places(spec)) {
    for (const key of keys) if (object?.[key]) object[key] = convert(object[key], units, key);
  }
}

/**
 * A number that no unit divides stays a number.
 * @param {Json} spec
 */
export const addUnits = (spec) =>
  convertAll(spec, (value, units) => {
    const unit = Object.keys(units).find((it) => value % units[it] === 0);
    return unit ? `${value / units[unit]}${unit}` : value;
  });

/** @param {Json} spec */
export const removeUnits = (spec) =>
  convertAll(spec, (value, units, key) => {
    if (typeof value === "number") return value;
    const [, number, unit] = String(value).match(/^(\d+(?:\.\d+)?)([a-z]+)$/i) ?? [];
    if (Object.hasOwn(units, unit)) return Math.round(Number(number) * units[unit]);
    throw new Error(`${key}: "${value}" must be a number with one of the units ${Object.keys(units).join(", ")}.`);
  });
