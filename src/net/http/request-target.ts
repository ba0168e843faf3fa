// Reads the target of a request: its path and its query parameters. What is not valid becomes an
// error that names it.

import { invalidArgument } from '../../base/errors.ts';

export interface RequestTarget {
  /** Still percent-encoded. */
  readonly path: string;
  readonly query: URLSearchParams | undefined;
}

/**
 * @throws INVALID_ARGUMENT the target is not a path of printable ASCII, or its query is not UTF-8
 */
export function parseTarget(url: string | undefined): RequestTarget {
  const target = url ?? '';
  if (!/^\/[\x21-\x7e]*$/.test(target)) {
    const message = 'the request target is not a path of printable ASCII: encode other characters';
    throw invalidArgument('path', message);
  }
  const queryAt = target.indexOf('?');
  if (queryAt === -1) return { path: target, query: undefined };
  const query = target.slice(queryAt + 1);
  // Reject invalid UTF-8 escapes: `URLSearchParams` would silently turn them into U+FFFD, so the
  // request would address a different key.
  if (query.match(/(?:%[0-9A-F]{2})+/gi)?.some((bytes) => percentDecoded(bytes) === undefined))
    throw invalidArgument('query', 'the query of the request is not URL-encoded UTF-8');
  return { path: target.slice(0, queryAt), query: new URLSearchParams(query) };
}

/** Undefined when the text is not URL-encoded UTF-8. */
export function percentDecoded(text: string): string | undefined {
  if (!text.includes('%')) return text;
  try {
    return decodeURIComponent(text);
  } catch (error) {
    if (error instanceof URIError) return undefined;
    throw error;
  }
}

/**
 * The query's parameters. Each may be given once; unknown ones are refused, because one may be a
 * misspelt condition.
 *
 * @throws INVALID_ARGUMENT naming the parameter
 */
export function parseQuery<Name extends string>(
  query: URLSearchParams | undefined,
  names: readonly Name[],
): Readonly<Partial<Record<Name, string>>> {
  const values: Partial<Record<Name, string>> = {};
  if (query === undefined) return values;
  for (const [given, value] of query) {
    const name = names.find((each) => each === given);
    if (name === undefined) {
      const known = names.length === 0 ? 'this request takes none' : `valid: ${names.join(', ')}`;
      throw invalidArgument(given, `unknown query parameter "${given}"; ${known}`);
    }
    if (values[name] !== undefined) throw invalidArgument(given, `"${given}" is given twice`);
    values[name] = value;
  }
  return values;
}

/** @throws INVALID_ARGUMENT */
export function parseInteger(
  name: string,
  text: string | undefined,
  range: { readonly min: number; readonly max: number },
): number | undefined {
  if (text === undefined) return undefined;
  const value = /^\d{1,16}$/.test(text) ? Number(text) : Number.NaN;
  if (value >= range.min && value <= range.max) return value;
  throw invalidArgument(
    name,
    `"${name}" must be an integer from ${range.min} to ${range.max}, not "${text}"`,
  );
}

/** @throws INVALID_ARGUMENT */
export function parseChoice<Choice extends string>(
  name: string,
  text: string | undefined,
  choices: readonly Choice[],
): Choice | undefined {
  if (text === undefined) return undefined;
  const choice = choices.find((each) => each === text);
  if (choice !== undefined) return choice;
  throw invalidArgument(name, `"${name}" must be one of ${choices.join(', ')}, not "${text}"`);
}
