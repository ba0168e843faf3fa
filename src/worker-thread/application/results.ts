// With the option `worker`, the state machines and their callers are in the application's thread,
// but the answer to a write comes from the node's thread, and objects cross threads only as copies.
// A caller should still get the very object that `apply` returned. So `keep` holds the results of
// each `apply` here, as a numbered batch, and the node's thread gets them encoded (packed), with
// that number. The answer to a write refers to the batch, and `commitOf` looks the original up. If
// it is not here, the encoded copy is decoded.
//
// Only a write that began before an `apply` can receive one of its results. So a batch is dropped
// when all writes that began before it have their answers.

import type { CommitResult } from '../../node/shared/api/calls.ts';
import { jsonOf, packResult, unpackResults } from '../../node/shared/formats/results.ts';
import type { StateMachine } from '../../ports/state-machine.ts';
import type { PartitionId } from '../../ports/wal.ts';
import type { ResultReference, SentCommit, SentResults } from '../protocol.ts';

/**
 * The results of one `apply`, and the number of unanswered writes that began between the previous
 * `apply` and this one.
 */
export interface Batch {
  writeCount: number;
  results: readonly unknown[];
}

/**
 * A write that hangs would keep all later results in memory. Above this number the oldest results
 * are dropped, and their writes get copies, as after a retry.
 */
export const keptResultsMax = 262_144;

type MachineOf = (partitionId: PartitionId) => StateMachine | undefined;

export class Results {
  readonly #machineOf: MachineOf;
  /** The batches with the ids from `#firstId` to `#nextId - 1`. */
  readonly #batches = new Map<number, Batch>();
  #firstId = 0;
  #nextId = 0;
  /** The batch that the next `apply` fills. It counts the writes that begin until then. */
  #next: Batch = { writeCount: 0, results: [] };
  #keptCount = 0;

  constructor(machineOf: MachineOf) {
    this.#machineOf = machineOf;
  }

  /** @returns what `endWrite` takes */
  beginWrite(): Batch {
    this.#next.writeCount += 1;
    return this.#next;
  }

  endWrite(batch: Batch): void {
    if (--batch.writeCount === 0) this.#prune();
  }

  keep(machine: StateMachine, given: readonly unknown[]): SentResults {
    // The machine may use its list again.
    const results = Array.from(given);
    if (machine.resultCodec === undefined && results.every(isPrimitive)) return results;
    const batchId = this.#nextId++;
    this.#next.results = results;
    this.#batches.set(batchId, this.#next);
    this.#next = { writeCount: 0, results: [] };
    this.#keptCount += results.length;
    this.#prune();
    const packed = results.map((result) => packResult(machine, result));
    return { batchId, packed, json: machine.accepts && results.map(jsonOf) };
  }

  /** @throws RESULT_UNAVAILABLE */
  commitOf(sent: SentCommit): CommitResult {
    const { result, index } = sent;
    if (isPrimitive(result)) return sent;
    const { list } = result as { readonly list?: unknown[] };
    return {
      ...sent,
      result: list?.map((each) => this.#resultOf(each, index)) ?? this.#resultOf(result, index),
    };
  }

  #resultOf(sent: unknown, index: number): unknown {
    if (isPrimitive(sent)) return sent;
    // A view would keep the whole buffer of its inter-thread message in memory.
    if (sent instanceof Uint8Array) return sent.slice();
    const [partitionId, packed, batchId, at = 0] = sent as ResultReference;
    const batch = batchId === undefined ? undefined : this.#batches.get(batchId);
    if (batch !== undefined) return batch.results[at];
    const machine = this.#machineOf(partitionId);
    // Without the codec of a machine that is gone, bytes would be mistaken for the result.
    const isUsable = typeof packed === 'string' || (packed !== undefined && machine !== undefined);
    return unpackResults(machine, isUsable ? [packed] : undefined, { partitionId, index })[0];
  }

  #prune(): void {
    for (;;) {
      const first = this.#batches.get(this.#firstId);
      if (first === undefined || (first.writeCount > 0 && this.#keptCount <= keptResultsMax))
        return;
      this.#keptCount -= first.results.length;
      this.#batches.delete(this.#firstId++);
    }
  }
}

function isPrimitive(value: unknown): boolean {
  return (
    value === undefined ||
    typeof value === 'number' ||
    typeof value === 'boolean' ||
    typeof value === 'string'
  );
}
