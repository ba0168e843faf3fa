// The simulator's built-in workload: clients put, compare and set, delete and read the keys of a
// small key-value machine, alone and in batches. Every value is unique, so a value that a client
// sees identifies its write.

import { utf8Bytes, utf8Text } from '../../../base/bytes.ts';
import type { Random } from '../../../base/random.ts';
import type { CommittedEntry, SnapshotData, StateMachine } from '../../../ports/state-machine.ts';
import type { KeyValueInput, KeyValueOutput } from '../../linearizability/models.ts';
import { oneOf, type SimulatedOperation, type SimulatedWorkload } from '../plan/options.ts';

export interface KeyValueMachine
  extends Required<Pick<StateMachine, 'snapshot' | 'restore' | 'snapshotRange' | 'restoreRange'>> {
  apply: StateMachine['apply'];
  stateDigest(): Uint8Array;
  get(key: string): string | undefined;
}

/** The content of an entry. `id` is unique. */
interface Command {
  readonly id: string;
  readonly key: string;
  readonly value?: string;
  readonly expected?: string;
}

/** A key-value store whose `apply` returns for each entry whether it took effect. */
export function keyValueMachine(): KeyValueMachine {
  let values = new Map<string, string>();
  function applyOne({ type, data }: CommittedEntry): boolean {
    const { key, value, expected } = JSON.parse(utf8Text(data)) as Command;
    switch (type) {
      case 'put':
        values.set(key, value ?? '');
        return true;
      case 'compare-and-set':
        if (values.get(key) !== expected) return false;
        values.set(key, value ?? '');
        return true;
      default:
        return values.delete(key);
    }
  }
  return {
    apply: (entries) => entries.map(applyOne),
    snapshot: () => bytesOf([...values]),
    stateDigest: () => bytesOf([...values]),
    snapshotRange: (range) => bytesOf([...values].filter(([key]) => range.has(key))),
    async restore(data) {
      values = new Map(await pairsIn(data));
    },
    async restoreRange(range, data) {
      const given = data === undefined ? [] : await pairsIn(data);
      values = new Map([...[...values].filter(([key]) => !range.has(key)), ...given]);
    },
    get: (key) => values.get(key),
  };
}

function bytesOf(pairs: [string, string][]): Uint8Array {
  return utf8Bytes(JSON.stringify(pairs.sort(([a], [b]) => (a < b ? -1 : 1))));
}

async function pairsIn(data: SnapshotData): Promise<[string, string][]> {
  return JSON.parse(utf8Text(await data.bytes())) as [string, string][];
}

export interface KeyValueWorkloadOptions {
  /** The keys of a partition have its id as their prefix. A batch stays in one partition. */
  readonly partitions: number;
  /** Keys of one partition. */
  readonly keys: number;
  /** Of a hundred operations, how many read. */
  readonly readPercent: number;
  /** Of a hundred values that are put, how many have up to 3,000 bytes. */
  readonly largePercent: number;
}

type KeyValueOperation = SimulatedOperation<KeyValueInput, KeyValueOutput, KeyValueMachine>;
type KeyValueWrite = Extract<KeyValueOperation, { kind: 'write' }>;

/** Draws the operations of the clients. Each run needs a new workload, which numbers writes. */
export function keyValueWorkload(
  options: KeyValueWorkloadOptions,
): SimulatedWorkload<KeyValueInput, KeyValueOutput, KeyValueMachine> {
  let writeCount = 0;
  /** The value that was last sent for each key, which the next compare-and-set expects. */
  const lastValues = new Map<string, string>();

  function next(random: Random, client: number): KeyValueOperation {
    const partitionId = 1 + random.below(options.partitions);
    if (random.below(100) < options.readPercent) {
      return read(random, partitionId, random.below(8) === 0 ? 'local' : 'linearizable');
    }
    switch (oneOf(random, ['put', 'put', 'put', 'swap', 'swap', 'batch', 'delete'] as const)) {
      case 'put':
        return put(random, partitionId, client);
      case 'swap':
        return compareAndSet(random, partitionId, client);
      case 'delete':
        return remove(random, partitionId, client);
      case 'batch': {
        const length = 2 + random.below(4);
        const writes = Array.from({ length }, () => put(random, partitionId, client));
        return { kind: 'batch', partitionId, key: `${partitionId}/0`, writes };
      }
    }
  }

  function keyOf(random: Random, partitionId: number): string {
    return `${partitionId}/${random.below(options.keys)}`;
  }

  function newId(client: number): string {
    writeCount += 1;
    return `${client}.${writeCount}`;
  }

  function write(
    partitionId: number,
    type: string,
    command: Command,
    input: KeyValueInput,
  ): KeyValueWrite {
    const isSwap = input.type === 'compareAndSet';
    return {
      kind: 'write',
      partitionId,
      key: command.key,
      input,
      type,
      data: utf8Bytes(JSON.stringify(command)),
      output: (result) => (isSwap ? { swapped: result === true } : {}),
    };
  }

  function put(random: Random, partitionId: number, client: number): KeyValueWrite {
    const key = keyOf(random, partitionId);
    const id = newId(client);
    // Some values are large, so that limits in bytes are hit.
    const isLarge = random.below(100) < options.largePercent;
    // A large value exceeds the smallest `appendBytesMax` of a run.
    const value = isLarge ? id.padEnd(1_100 + random.below(1_900), '.') : id;
    lastValues.set(key, value);
    return write(partitionId, 'put', { id, key, value }, { type: 'put', key, value });
  }

  function compareAndSet(random: Random, partitionId: number, client: number): KeyValueWrite {
    const key = keyOf(random, partitionId);
    const id = newId(client);
    const expected = random.below(4) === 0 ? id : (lastValues.get(key) ?? id);
    lastValues.set(key, id);
    const input: KeyValueInput = { type: 'compareAndSet', key, expected, value: id };
    return write(partitionId, 'compare-and-set', { id, key, value: id, expected }, input);
  }

  function remove(random: Random, partitionId: number, client: number): KeyValueWrite {
    const key = keyOf(random, partitionId);
    return write(partitionId, 'delete', { id: newId(client), key }, { type: 'delete', key });
  }

  function read(
    random: Random,
    partitionId: number,
    consistency: 'linearizable' | 'local',
  ): KeyValueOperation {
    const key = keyOf(random, partitionId);
    return {
      kind: 'read',
      partitionId,
      key,
      input: { type: 'get', key },
      consistency,
      output: (machine) => ({ value: machine.get(key) }),
    };
  }

  return { next, isUnique: true };
}
