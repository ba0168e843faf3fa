// The paths and queries by which the client and the command line name keys.

/** Keys in one request of a listing. */
export const pageKeys = 1_000;

/** Undefined parameters are left out. */
export type Query = Readonly<Record<string, string | number | undefined>>;

/**
 * Clients and proxies remove the parts `.` and `..` from a path, encoded or not, but never from a
 * parameter.
 */
export function keyPath(key: string, parameters: Query): string {
  const isPathPart = key !== '' && !key.split('/').some((part) => part === '.' || part === '..');
  return isPathPart
    ? `/v1/kv/${encodeURIComponent(key)}${queryOf(parameters)}`
    : `/v1/kv/${queryOf({ key, ...parameters })}`;
}

export function queryOf(parameters: Query): string {
  const parts = Object.entries(parameters).flatMap(([name, value]) =>
    value === undefined ? [] : [`${name}=${encodeURIComponent(value)}`],
  );
  return parts.length === 0 ? '' : `?${parts.join('&')}`;
}
