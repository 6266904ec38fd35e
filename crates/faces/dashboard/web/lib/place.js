// The page's URL: `#/PAGE/PATH…?QUERY`.

export const hashPath = () => location.hash.split("?")[0];
export const hashQuery = () => new URLSearchParams(location.hash.slice(hashPath().length));

/**
 * Adds the parameters that are not empty.
 * @type {(path: string, parameters: Record<string, string>) => string}
 */
export function withQuery(path, parameters) {
  const query = new URLSearchParams(Object.entries(parameters).filter(([, value]) => value));
  return query.size > 0 ? `${path}?${query}` : path;
}
