// Stands in for `node:test`, which runs a test only once. Here a test is collected, and can then
// run any number of times, each time alone between all of its hooks.

import { mock } from 'node:test';

type Hook = () => unknown;
type Body = (context: object) => unknown;
type Arguments = [body: Body] | [options: { readonly skip?: unknown }, body: Body];

/** The hooks of a file or a suite. */
interface Scope {
  readonly before: Hook[];
  readonly after: Hook[];
}

/** The tests so far, without the skipped ones. */
export const collected: { readonly name: string; readonly run: () => Promise<void> }[] = [];
let scopes: readonly Scope[] = [];

/** Keeps the hooks of a file to its own tests. */
export async function collectFile(load: () => Promise<unknown>): Promise<void> {
  scopes = [{ before: [], after: [] }];
  await load();
}

export function test(name: string, ...given: Arguments): void {
  const [body, own] = [bodyOf(given), scopes];
  if (body !== undefined) collected.push({ name, run: () => runAlone(name, body, own) });
}

export function suite(_name: string, ...given: Arguments): void {
  const outer = scopes;
  scopes = [...outer, { before: [], after: [] }];
  bodyOf(given)?.({});
  scopes = outer;
}

export const before = (hook: Hook): void => void scopes.at(-1)?.before.push(hook);
export const after = (hook: Hook): void => void scopes.at(-1)?.after.push(hook);
/** It runs before the hooks of `after`. */
export const afterEach = (hook: Hook): void => void scopes.at(-1)?.after.unshift(hook);
export { before as beforeEach, suite as describe, test as it };

function bodyOf(given: Arguments): Body | undefined {
  if (given.length === 1) return given[0];
  return given[0].skip ? undefined : given[1];
}

async function runAlone(name: string, body: Body, own: readonly Scope[]): Promise<void> {
  const ending = new AbortController();
  const cleanups: Hook[] = [];
  const context = {
    name,
    mock,
    signal: ending.signal,
    after: (hook: Hook) => void cleanups.push(hook),
    test: async (_name: string, ...given: Arguments): Promise<unknown> => bodyOf(given)?.(context),
    diagnostic() {},
    skip() {},
  };
  try {
    for (const hook of own.flatMap((scope) => scope.before)) await hook();
    await body(context);
  } finally {
    ending.abort();
    mock.reset();
    for (const hook of [...cleanups, ...own.toReversed().flatMap((scope) => scope.after)])
      await hook();
  }
}
