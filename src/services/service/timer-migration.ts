// Migrates pending timers when a partition switches to a later version of its service. A timer runs
// the command of the version that its partition has when it fires, so a version that drops or
// changes that command must say what becomes of it.

import { isDeepStrictEqual, types } from 'node:util';
import { nextTurn } from '../../base/sleep.ts';
import { onRejection } from '../../base/thenables.ts';
import type { Clock } from '../../ports/clock.ts';
import type { Operation } from '../commands/operations.ts';
import { parsed, type Schema } from '../commands/schema.ts';
import { isExhaustion, reasonOf } from '../commands/thrown.ts';
import { keyOf } from './calls.ts';
import type { Runner } from './command-sources.ts';
import { decodeValue, encodeValue } from './formats.ts';
import type { Timer, TimerTable } from './store.ts';
import { formerVersionOf, type Version, type Versions, versionsBetween } from './versions.ts';

interface Span {
  readonly from: number;
  readonly to: number;
}

/** The timers that a dry run checks before it yields to the event loop. */
const checkedPerTurn = 1_024;

/** Throws what `migrateTimer` throws. */
export function migrateTimers(versions: Versions, timers: TimerTable, { from, to }: Span): void {
  const steps = from === 0 ? [] : versionsBetween(versions, from, to);
  for (const version of steps) {
    if ((version.definition.migrateTimer ?? version.cancelled) !== undefined)
      for (const timer of timers.all()) {
        const next = (timer.failure ? migratedFailedTimer : migratedTimer)(version, timer);
        if (next === undefined) timers.delete(timer.key, timer.id);
        else if (next !== timer) timers.set(next);
      }
    if (addsKeys(version, formerVersionOf(versions, version))) assignTimerKeys(version, timers);
  }
}

function addsKeys(version: Version, former: Version): boolean {
  const keyless = ({ commands }: Version): string[] =>
    [...commands].flatMap(([name, { options }]) => (options?.key === undefined ? name : []));
  const stillKeyless = new Set(keyless(version));
  return keyless(former).some((name) => !stillKeyless.has(name));
}

/**
 * When a version gives a command a key, its keyless timers get the key that their input yields.
 * Otherwise no command could cancel it, and a split would separate it from its data.
 */
function assignTimerKeys({ commands }: Version, timers: TimerTable): void {
  for (const timer of timers.all()) {
    const operation = timer.key === '' ? commands.get(timer.command) : undefined;
    const key = operation === undefined ? '' : keyFor(operation, timer);
    if (key === '') continue;
    timers.delete(timer.key, timer.id);
    // A failed timer must not replace one that the program has set.
    if (!timer.failure || !timers.get(key, timer.id)) timers.set({ ...timer, key });
  }
}

/** A timer whose input has no valid key must not stop the switch. */
function keyFor(operation: Operation, { input }: Timer): string {
  try {
    return keyOf(operation, decodeValue(input));
  } catch {
    return '';
  }
}

/** Rejects if a timer could not fire after the switch. Entries may be applied meanwhile. */
export async function checkTimers(
  versions: Versions,
  timers: TimerTable,
  { from, to }: Span,
  clock: Clock,
  run: Runner,
): Promise<void> {
  if (from === 0 || from >= to) return;
  const steps = versionsBetween(versions, from, to);
  let count = 0;
  for (const original of timers.all()) {
    if (++count % checkedPerTurn === 0) await nextTurn(clock);
    // A failed timer would hold up the very rollback or correction that it calls for.
    if (original.failure) continue;
    let timer: Timer | undefined = original;
    for (const version of steps) {
      const before: Timer | undefined = timer;
      timer = before && run(() => migratedTimer(version, before));
      const problem = timer && problemOf(timer, version, formerVersionOf(versions, version));
      if (problem === undefined) continue;
      const force = version.commands.has(original.command) ? ' --force' : '';
      const advice =
        versions.builds === undefined
          ? `give version ${version.number} a migrateTimer that changes or cancels such timers`
          : `freeze a migrateTimer for such timers, or run \`kommander upgrade cancel-timers ${version.definition.name ?? 'SERVICE'} ${original.command}${force}\``;
      throw new Error(
        `the timer "${original.id}" of the key "${original.key}" ${problem}; ${advice}`,
      );
    }
  }
}

/** No dry run has tried this timer, so it stays as it is if `migrateTimer` throws. */
function migratedFailedTimer(version: Version, timer: Timer): Timer | undefined {
  try {
    const next = migratedTimer(version, timer);
    return next && { ...timer, ...next };
  } catch (error) {
    if (isExhaustion(error)) throw error;
    return timer;
  }
}

function migratedTimer({ definition, cancelled }: Version, timer: Timer): Timer | undefined {
  const { key, id, dueMs, command } = timer;
  if (cancelled?.includes(command)) return undefined;
  const next = definition.migrateTimer?.({ key, id, command, input: decodeValue(timer.input) });
  if (next === undefined) return timer;
  if (next === 'cancel') return undefined;
  if (typeof next?.command !== 'string')
    throw new TypeError("migrateTimer must return { command, input }, 'cancel' or nothing");
  return { key, id, dueMs, command: next.command, input: encodeValue(next.input) };
}

function problemOf(
  { command, input }: Timer,
  version: Version,
  former: Version,
): string | undefined {
  const operation = version.commands.get(command);
  if (operation === undefined) return `would fire "${command}", which is gone`;
  const schema = operation.options?.input;
  // A timer's input is not parsed when it fires, so a changed schema must accept that input as it
  // is. But a transforming schema may reject its own output, so a `migrateTimer` overrides this
  // check.
  const formerSchema = former.commands.get(command)?.options?.input;
  const isTrusted = version.definition.migrateTimer !== undefined || schema === formerSchema;
  const mismatch = isTrusted ? undefined : schemaMismatchOf(schema, input);
  // A version with `former` comes from a build (a bundle of the service's code). Each build has its
  // own copy of a schema, so `===` cannot show that it is unchanged, and an earlier build cannot
  // gain a `migrateTimer`. So accept the timer if both schemas treat its input alike.
  if (
    version.former !== undefined &&
    isDeepStrictEqual(mismatch, schemaMismatchOf(formerSchema, input))
  )
    return undefined;
  return mismatch && `has an input that the new schema of "${command}" ${mismatch.text}`;
}

function schemaMismatchOf(
  schema: Schema | undefined,
  input: string,
): { readonly text: string; readonly value?: unknown } | undefined {
  try {
    const parsing = parsed(schema, decodeValue(input));
    if (!types.isPromise(parsing)) {
      const { value } = parsing;
      return isDeepStrictEqual(value, decodeValue(input))
        ? undefined
        : { text: 'would change', value };
    }
    onRejection(parsing, () => {});
    return { text: 'cannot check at once' };
  } catch (error) {
    return { text: `refuses (${reasonOf(error)})` };
  }
}
