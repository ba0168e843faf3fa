// What a node and its child processes (`../programs`) must agree on.

/**
 * Selects the summary row, which includes the applied index. Comparing it shows whether two
 * connections see the same state.
 */
export const stateSql = 'SELECT json FROM _kommander_summary WHERE id = 1';

/** What `thrownOf` gives. The error itself would lose its codes when it is sent to the node. */
export interface Thrown {
  readonly name: string;
  readonly message: string;
  readonly code: string | undefined;
  readonly errcode: number | undefined;
}

/** Converts an error to a plain object that a child process can send to the node. */
export function thrownOf(error: unknown): Thrown {
  const { name, message, code, errcode } = error as Thrown;
  return { name, message, code, errcode };
}

/** The error that a process has described, as node:sqlite would have thrown it here. */
export function errorOf({ name, message, code, errcode }: Thrown): Error {
  const Kind = [TypeError, RangeError].find((each) => each.name === name) ?? Error;
  const codes = { ...(code !== undefined && { code }), ...(errcode !== undefined && { errcode }) };
  return Object.assign(new Kind(message), codes);
}
