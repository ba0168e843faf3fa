// Finds reads that change the state. A read runs on one replica, which then differs from the
// others.

import type { StateMachine } from '../../ports/state-machine.ts';
import { differenceOf, pathSegmentOf, type Specimen } from './differences.ts';

const remedy =
  'A read runs on one replica only. Copy before you change, for example with toSorted() instead of sort().';

/** A read, with its name for messages. An error that it throws counts as a refusal. */
export interface Read<Subject> {
  readonly name: string;
  run(subject: Subject): unknown;
}

/** @returns the mistake of the first read that changes the state of `machine` */
export async function findChangingRead(
  specimen: Specimen,
  machine: StateMachine,
  reads: readonly Read<StateMachine>[],
): Promise<string | undefined> {
  if (reads.length === 0) return undefined;
  const before: unknown = await specimen.state(machine);
  for (const read of reads) {
    await runIgnoringErrors(read, machine);
    const place = await differenceOf(specimen, [before, await specimen.state(machine)]);
    if (place !== undefined) return `${read.name} changes the state ${place}\n  ${remedy}`;
  }
  return undefined;
}

/**
 * Also finds a write that happens to change nothing, such as sorting a sorted array.
 *
 * @param state a typed state, which must not be used afterwards
 */
export async function findWritingRead(
  state: object,
  reads: readonly Read<object>[],
): Promise<string | undefined> {
  const paths: string[] = [];
  const watchedState = withWriteTracking(state, paths);
  for (const read of reads) {
    await runIgnoringErrors(read, watchedState);
    if (paths.length > 0) return `${read.name} changes the state at ${paths[0]}\n  ${remedy}`;
  }
  return undefined;
}

async function runIgnoringErrors<Subject>(read: Read<Subject>, subject: Subject): Promise<void> {
  try {
    await read.run(subject);
  } catch {
    // A read may refuse; only the state counts here.
  }
}

/** Wraps every array and plain object in a proxy that adds the path of each write to `paths`. */
function withWriteTracking(state: object, paths: string[]): object {
  const seen = new Map<object, object>();
  const waiting: [object, string][] = [];
  function wrap(value: unknown, path: string): unknown {
    if (typeof value !== 'object' || value === null) return value;
    const isPlain = Array.isArray(value) || Object.getPrototypeOf(value) === Object.prototype;
    if (!isPlain && !(value instanceof Map)) return value;
    if (!seen.has(value)) {
      const set = (target: object, key: string, newValue: unknown): boolean => {
        // Methods of arrays set the length even if they remove nothing.
        if (key !== 'length' || Reflect.get(target, key) !== newValue)
          paths.push(path + pathSegmentOf(target, key));
        return Reflect.set(target, key, newValue);
      };
      seen.set(value, isPlain ? new Proxy(value, { set }) : value);
      waiting.push([value, path]);
    }
    return seen.get(value);
  }
  const root = wrap(state, '$') as object;
  for (const [value, path] of waiting) {
    if (value instanceof Map)
      for (const [key, part] of value) value.set(key, wrap(part, path + pathSegmentOf(value, key)));
    else
      for (const [key, part] of Object.entries(value))
        Reflect.set(value, key, wrap(part, path + pathSegmentOf(value, key)));
  }
  return root;
}
