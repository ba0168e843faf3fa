// What the models that write share: writes with unique commands, a record of each write's effects,
// and the comparison of an answer with that record.

import { inspect, isDeepStrictEqual } from 'node:util';
import { must } from '../../../../src/base/assert.ts';
import { utf8Bytes, utf8Text } from '../../../../src/base/bytes.ts';
import type { Random } from '../../../../src/base/random.ts';
import type { WaitOptions, WriteOptions } from '../../../../src/node/shared/api/calls.ts';
import type { KommanderNode } from '../../../../src/node/shared/api/node.ts';
import type { RoutedCommit } from '../../../../src/node/shared/api/routing.ts';
import type { CommittedEntry } from '../../../../src/ports/state-machine.ts';
import {
  type KeyValueMachine,
  keyValueMachine,
} from '../../../../src/testing/simulation/clients/key-value-workload.ts';
import { oneOf } from '../../../../src/testing/simulation/plan/options.ts';
import type { Answer, ModelClient, ModelParts, ModelProcess, ModelRun } from './model.ts';

export interface Write {
  readonly id: number;
  readonly key: string;
  readonly commandCount: number;
  /** The number of calls for this write, except those that were told that they had no effect. */
  callCount: number;
  readonly effects: Effect[];
}

interface Effect {
  /** The true time at which its first command was applied. */
  readonly atMs: number;
  readonly entries: CommittedEntry[];
  readonly results: unknown[];
}

interface Command {
  readonly key: string;
  readonly id: number;
  readonly place: number;
}

/** `id`: the node is not told the key. */
export const ways = ['route', 'route', 'key', 'id'] as const;
export type Way = (typeof ways)[number];

type Run = ModelRun<never>;

const keyCount = 12;
const wholeRule = 'A batch takes effect as a whole, at consecutive indexes';

/** Adds a write to those of the run. */
export function newWrite(
  { run, writes }: { readonly run: Run; readonly writes: Write[] },
  random: Random,
  given: { readonly key?: string | undefined; readonly commandCount?: number } = {},
): Write {
  const { key = run.key(random.below(keyCount)), commandCount = 1 + random.below(3) } = given;
  const write = { id: writes.length, key, commandCount, callCount: 0, effects: [] };
  writes.push(write);
  return write;
}

/**
 * The parts of a model that record effects.
 * @param onEffect called with the first command of each effect
 */
export function recording(
  run: Run,
  writes: readonly Write[],
  onEffect: (write: Write, entry: CommittedEntry) => void,
): Required<Pick<ModelParts<KeyValueMachine>, 'stateMachine' | 'keyOf' | 'applied'>> {
  const hasCodec = run.random.below(2) === 0;
  return {
    stateMachine: () => newMachine(hasCodec),
    keyOf: (entry) => commandIn(entry).key,
    applied(entry, result) {
      const { id, place } = commandIn(entry);
      const write = must(writes[id], 'a client wrote it');
      if (place === 0) write.effects.push({ atMs: run.nowMs(), entries: [], results: [] });
      const effect = write.effects.at(-1);
      effect?.entries.push(entry);
      effect?.results.push(result);
      const isNext = effect?.entries[0]?.index === entry.index - place;
      run.check(isNext, wholeRule, () => textOf(write), entry.partitionId);
      if (place === 0) onEffect(write, entry);
      checkCalls(run, write);
    },
  };
}

/** A key-value machine that returns a different result for every effect. */
function newMachine(hasCodec: boolean): KeyValueMachine {
  const machine = keyValueMachine();
  const resultCodec = {
    encode: (value: bigint) => utf8Bytes(String(value)),
    decode: (bytes: Uint8Array) => BigInt(utf8Text(bytes)),
  };
  return {
    ...machine,
    ...(hasCodec ? { resultCodec } : {}),
    apply(entries) {
      void machine.apply(entries);
      return entries.map(({ index, timestamp, data }) => {
        if (hasCodec) return BigInt(timestamp);
        return index % 2 === 0 ? { timestamp } : Uint8Array.of(index, ...data.subarray(0, 40));
      });
    },
  };
}

function commandIn({ data }: CommittedEntry): Command {
  return JSON.parse(utf8Text(data)) as Command;
}

export async function send(
  node: KommanderNode,
  { id, key, commandCount }: Write,
  { way, ...options }: WriteOptions & { readonly way: Way },
): Promise<RoutedCommit> {
  // A large entry travels apart from its placeholders.
  const value = String(id).padEnd(id % 4 === 0 ? 600 : 0);
  const dataAt = (place: number) => utf8Bytes(JSON.stringify({ id, place, key, value }));
  const batch = Array.from({ length: commandCount }, (_, at) => ({
    type: 'put',
    data: dataAt(at),
  }));
  if (way === 'route') {
    const route = node.route(key);
    return commandCount > 1
      ? route.replicate(batch, options)
      : route.replicate('put', dataAt(0), options);
  }
  const partitionId = node.partitionOf(key);
  const named = way === 'key' ? { ...options, key } : options;
  const commit = await (commandCount > 1
    ? node.replicate(partitionId, batch, named)
    : node.replicate(partitionId, 'put', dataAt(0), named));
  return { partitionId, ...commit };
}

export function drawWait({ random, clock }: ModelProcess): WaitOptions {
  const timeoutMs = 1 + random.below(oneOf(random, [100, 1_000, 6_000]));
  if (random.below(20) > 0) return { timeoutMs };
  const abort = new AbortController();
  clock.setTimer(random.below(100), () => abort.abort());
  return { timeoutMs, signal: abort.signal };
}

/** Makes a call that may give `write` its effect, and checks the answer. */
export async function callFor(
  run: Run,
  { client, write }: { readonly client: ModelClient; readonly write: Write },
  work: (process: ModelProcess) => Promise<RoutedCommit>,
): Promise<Answer<RoutedCommit>> {
  write.callCount += 1;
  const answer = await client.call(work);
  if (answer.kind === 'done') checkCommit(run, write, answer.value);
  if (answer.kind !== 'failed') return answer;
  const { code, mayHaveCommitted } = answer.error;
  run.note('write-failed', { id: write.id, code, mayHaveCommitted });
  if (!mayHaveCommitted) write.callCount -= 1;
  checkCalls(run, write);
  const hasOwnStore = ['onDisk', 'mixed'].includes(run.settings.machines);
  run.check(
    code !== 'RESULT_UNAVAILABLE' || (hasOwnStore && write.effects.length > 0),
    'A result is unavailable only after an effect on a state machine with its own store',
    () => textOf(write),
  );
  return answer;
}

function checkCalls(run: Run, write: Write): void {
  run.check(
    write.effects.length <= write.callCount,
    'A call has at most one effect, and none if its error says so',
    () => `${textOf(write)}; calls that may have had one: ${write.callCount}`,
    write.effects[0]?.entries[0]?.partitionId,
  );
}

export function checkCommit(run: Run, write: Write, commit: RoutedCommit): void {
  const isEffect = ({ entries, results }: Effect): boolean =>
    (['partitionId', 'index', 'term', 'timestamp'] as const).every(
      (field) => entries[write.commandCount - 1]?.[field] === commit[field],
    ) && isDeepStrictEqual(commit.result, write.commandCount > 1 ? results : results[0]);
  run.check(
    write.effects.some(isEffect),
    'An acknowledged write has taken effect, and its caller gets the place and the result of that effect',
    () => `${textOf(write)}; a caller got ${inspect(commit)}`,
    commit.partitionId,
  );
}

/** Checks at the end of a run that every effect has all commands of its write. */
export function checkWhole(run: Run, write: Write): void {
  const isWhole = write.effects.every(({ entries }) => entries.length === write.commandCount);
  run.check(isWhole, wholeRule, () => textOf(write));
}

/** Whether the fastest clock of a simulation can have counted `sessionMs` between the two times. */
export function mayBeForgotten(run: Run, sinceMs: number, atMs: number = run.nowMs()): boolean {
  const sessionMs = must(run.settings.nodeSettings.sessionMs, 'the model sets sessionMs');
  return (atMs - sinceMs) * 1.05 >= sessionMs;
}

export function textOf({ id, key, commandCount, effects }: Write): string {
  const places = effects.map(
    ({ atMs, entries }) =>
      `at ${Math.round(atMs)} ms in partition ${entries[0]?.partitionId} as ${entries.map(({ index }) => index).join()}`,
  );
  return `write ${id} (${key}, ${commandCount} commands) took effect ${places.join(' and ') || 'never'}`;
}
