// The warnings and errors that the nodes of a test may log. `warning-check.ts` fails a test of the
// server, the demo, the examples or the manual on any other.

import type { TestContext } from 'node:test';

/** Warnings that depend on timing, so that no test can rule them out. No error is among them. */
const unavoidable: ReadonlySet<string> = new Set([
  // Nodes start, join and stop one after another.
  ...['cluster-waits-for-first-members', 'peer-disconnected', 'peer-unreachable'],
  ...['two-voters', 'join-advised'],
  // A process may be kept from its processor for seconds.
  ...['timer-late', 'application-blocked', 'node-slow', 'replica-lagging', 'leadership-given-away'],
  ...['slow-command', 'slow-query', 'slow-migration', 'clock-drift', 'clock-jumped'],
  // Work in the background then times out or loses its leader, and is tried again.
  ...['backup-waits', 'checkpoint-failed', 'longer-log-not-leading', 'machine-not-placed'],
  ...['messages-delayed', 'migration-interrupted', 'range-change-waits', 'replicas-not-added'],
]);

const expectedByTest = new Map<TestContext, readonly string[]>();
/** A correction may follow in a later test of the same cluster. */
let hasClockJumped = false;

/** Stands for all names, where the simulator injects faults at random. */
export const anyWarning = '*';

/** Lets the nodes log warnings and errors with these names until the test has ended. */
export function expectWarnings(t: TestContext, ...names: string[]): void {
  expectedByTest.set(t, [...(expectedByTest.get(t) ?? []), ...names]);
}

/** Those recorded lines that no running test expects. Ends what `t` expects. */
export function unexpectedAtEnd(t: TestContext | undefined, lines: readonly string[]): string[] {
  const expected = new Set([...expectedByTest.values()].flat());
  if (t !== undefined) expectedByTest.delete(t);
  if (expected.has(anyWarning)) return [];
  // The host's clock may be stepped at any moment. Only then may nodes correct their time unasked.
  hasClockJumped ||= lines.some((line) => line.startsWith('warn clock-jumped '));
  if (hasClockJumped) expected.add('time-corrected');
  return lines.filter((line) => {
    const [level, name = ''] = line.split(' ', 2);
    return !expected.has(name) && !(level === 'warn' && unavoidable.has(name));
  });
}
