// Compares the states of state machines under test, and describes where two of them differ.

import { inspect, isDeepStrictEqual } from 'node:util';
import { crc32 } from 'node:zlib';
import type { StateMachine } from '../../ports/state-machine.ts';
import { instanceOf } from '../../services/machine.ts';
import { bytesOfSnapshot, snapshotDataOf } from '../snapshot-bytes.ts';

/** A kind of machine under test. */
export interface Specimen {
  /** Makes a machine in its initial state. */
  machine(): StateMachine;
  /** The state as a value that shares nothing with the machine. */
  state(machine: StateMachine): unknown;
}

/** Bounds the search, because a state may refer to itself. */
const depthMax = 64;
/** Bytes that are shown on each side of the first one that differs. */
const excerptBytes = 30;

/**
 * Machines that are compared by their snapshots, if they have any. Equal databases have different
 * files, so those are compared by their digests.
 */
export function specimenOf(machine: () => StateMachine): Specimen {
  return {
    machine,
    async state(each) {
      if (instanceOf(each)?.store === undefined)
        return new Uint8Array(await bytesOfSnapshot((await each.snapshot?.()) ?? []));
      return { databaseChecksum: crc32(await bytesOfSnapshot((await each.stateDigest?.()) ?? [])) };
    },
  };
}

/** Where two states differ, such as `at $.items[0]: 1 and 3`; undefined if they are equal. */
export async function differenceOf(
  specimen: Specimen,
  states: readonly [unknown, unknown],
): Promise<string | undefined> {
  const [one, other] = states;
  if (isDeepStrictEqual(one, other)) return undefined;
  if (!(one instanceof Uint8Array && other instanceof Uint8Array))
    return describeDifference(states);
  const typed = [await typedState(specimen, one), await typedState(specimen, other)] as const;
  if (typed[0] !== undefined && typed[1] !== undefined) return describeDifference(typed);
  const found = one.findIndex((byte, at) => byte !== other[at]);
  const at = found < 0 ? one.byteLength : found;
  const excerpts = [one, other].map((bytes) =>
    Buffer.from(bytes.subarray(Math.max(0, at - excerptBytes), at + excerptBytes)),
  );
  return `at byte ${at} of the snapshot: ${excerpts.map((bytes) => inspect(bytes.toString('latin1'))).join(' and ')}`;
}

/** One step of a path, in the way of JavaScript. */
function pathSegmentOf(container: unknown, key: unknown): string {
  if (container instanceof Map) return `.get(${shown(key)})`;
  if (Array.isArray(container) || container instanceof Set) return `[${String(key)}]`;
  return /^[A-Za-z_$][\w$]*$/.test(String(key)) ? `.${String(key)}` : `[${shown(key)}]`;
}

export function shown(value: unknown): string {
  const limits = { maxArrayLength: 8, maxStringLength: 80, depth: 2 };
  return inspect(value, { ...limits, breakLength: Number.POSITIVE_INFINITY });
}

async function typedState(specimen: Specimen, bytes: Uint8Array): Promise<unknown> {
  const machine = specimen.machine();
  if (instanceOf(machine) === undefined) return undefined;
  try {
    await machine.restore?.(snapshotDataOf(bytes));
  } catch {
    // The subject's own `state` has given bytes that are no snapshot.
    return undefined;
  }
  return instanceOf(machine)?.state;
}

/** Where two plain values differ. */
export function describeDifference([one, other]: readonly [unknown, unknown]): string {
  let path = '$';
  for (let depth = 0; depth < depthMax; depth++) {
    const [ours, theirs] = [partsOf(one), partsOf(other)];
    if (ours === undefined || theirs === undefined) break;
    const key = [...ours.keys(), ...theirs.keys()].find(
      (each) => ours.has(each) !== theirs.has(each) || !isAlike(ours.get(each), theirs.get(each)),
    );
    if (key === undefined) break;
    path += pathSegmentOf(one, key);
    [one, other] = [ours.get(key), theirs.get(key)];
  }
  return `at ${path}: ${shown(one)} and ${shown(other)}`;
}

/** The order of keys counts too, since `apply` can see it. */
function isAlike(one: unknown, other: unknown): boolean {
  const limits = { depth: depthMax, maxArrayLength: null };
  return isDeepStrictEqual(one, other) && inspect(one, limits) === inspect(other, limits);
}

function partsOf(value: unknown): ReadonlyMap<unknown, unknown> | undefined {
  if (typeof value !== 'object' || value === null || ArrayBuffer.isView(value)) return undefined;
  if (value instanceof Map) return value;
  return new Map(Object.entries(value instanceof Set ? [...value] : value));
}
