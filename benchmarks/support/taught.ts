// The path that the README teaches, as a case of the cluster benchmark: a service that keeps a map,
// and puts by name that a schema checks, are routed by key and take effect once. Checkpoints come
// as by default. For `--compare`, a release without services runs the nearest that it has: a typed
// machine that checks with the same schema, and routed writes with `retry`.

import * as v from 'valibot';
import type { KommanderNode, PartitionId, StateMachine } from '../../src/index.ts';
import * as kommander from '../../src/index.ts';
import { sum } from './statistics.ts';

const Put = v.object({ key: v.string(), value: v.string() });
type Put = v.InferOutput<typeof Put>;

/**
 * Each value begins with the number of its puts. That is part of the state, so that a node that was
 * sent a snapshot has still counted every put.
 */
type Pairs = Map<string, string>;

/** How one release defines the machine and calls it. */
interface Way {
  machine(partitionId: PartitionId): StateMachine & { readonly state: Pairs };
  putter(node: KommanderNode): (put: Put) => Promise<unknown>;
}

/** The size of a value, and so of the case. */
export const taughtBytes = 100;
const keyCount = 100_000;
/** Has no factor in common with a likely number of keys, so the puts visit all, far apart. */
const keyStride = 7_919;
const fillInFlight = 1_000;
const fillTimeoutMs = 30_000;

const way = 'command' in kommander ? serviceWay() : plainWay();
const states: { readonly state: Pairs | undefined }[] = [];

export function taughtMachine(partitionId: PartitionId): StateMachine {
  const machine = way.machine(partitionId);
  states[partitionId] = machine;
  return machine;
}

/** The puts that the machines of this process have applied. */
export function appliedPutCount(): number {
  return sum(
    Object.values(states).flatMap(({ state }) => Array.from(state?.values() ?? [], putCountIn)),
  );
}

/** Gives every key a value. */
export async function fillTaught(node: KommanderNode): Promise<undefined> {
  const [put, keys] = [way.putter(node), allKeys()];
  for (let at = 0; at < keys.length; at += fillInFlight) {
    const some = keys.slice(at, at + fillInFlight);
    await Promise.all(some.map((key) => put({ key, value: paddedValue(key) })));
  }
}

/** Resolves when this node has applied all puts that were acknowledged. */
export async function catchUpTaught(node: KommanderNode): Promise<undefined> {
  const partitionIds = node.partitionIds().filter((partitionId) => partitionId > 0);
  await Promise.all(partitionIds.map((id) => node.read(id, { timeoutMs: fillTimeoutMs })));
}

/** Each call of the result overwrites another key of these partitions. */
export function taughtCall(
  node: KommanderNode,
  partitionIds: readonly PartitionId[],
): () => Promise<unknown> {
  const wanted = new Set(partitionIds);
  const keys = allKeys().filter((key) => wanted.has(node.partitionOf(key)));
  const value = paddedValue('');
  const put = way.putter(node);
  let at = 0;
  return () => {
    at = (at + keyStride) % keys.length;
    return put({ key: keys[at] as string, value });
  };
}

function serviceWay(): Way {
  const put = kommander.command({ input: Put, key: ({ key }) => key }, applyPut);
  const machine = kommander.defineMachine({ initial, keyed: true, commands: { put } });
  return { machine, putter: (node) => node.service(machine).put };
}

function plainWay(): Way {
  const check = (put: Put): Put => v.parse(Put, put);
  const machine = kommander.defineMachine({ initial, check, apply: applyPut });
  return {
    machine,
    putter: (node) => (put) => node.route(put.key, machine).replicate(put, { retry: true }),
  };
}

function initial(): Pairs {
  return new Map();
}

function applyPut(pairs: Pairs, { key, value }: Put): number {
  const count = putCountIn(pairs.get(key) ?? '0') + 1;
  pairs.set(key, `${count} ${value}`);
  return count;
}

function putCountIn(value: string): number {
  return Number.parseInt(value, 10);
}

function allKeys(): string[] {
  return Array.from({ length: keyCount }, (_, at) => `key${String(at).padStart(6, '0')}`);
}

function paddedValue(key: string): string {
  return key.padEnd(taughtBytes, 'v');
}
