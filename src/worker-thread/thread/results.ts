// The results of a state machine stay in the application's thread. In the node's thread they have
// stand-ins, which give the node the bytes and the JSON that it would have made of the real
// results.

import type { CommitResult } from '../../node/shared/api/calls.ts';
import type { Codec } from '../../ports/state-machine.ts';
import type { PartitionId } from '../../ports/wal.ts';
import type { ResultReference, SentCommit, SentResults } from '../protocol.ts';

class StandInResult {
  readonly reference: ResultReference;
  readonly #json: string | undefined;

  constructor(reference: ResultReference, json?: string) {
    this.reference = reference;
    this.#json = json;
  }

  toJSON(): unknown {
    return this.#json === undefined ? undefined : JSON.parse(this.#json);
  }
}

export function resultsOf(partitionId: PartitionId, sent: SentResults): unknown[] | undefined {
  if (sent === undefined || Array.isArray(sent)) return sent;
  const { batchId, packed, json } = sent;
  return packed.map((each, at) =>
    each === '' ? undefined : new StandInResult([partitionId, each, batchId, at], json?.[at]),
  );
}

/** `packResult` makes JSON of what a codec returns, unless that is bytes. */
export function standInCodec(partitionId: PartitionId): Codec<unknown> {
  return {
    encode(result) {
      if (!(result instanceof StandInResult)) return result as Uint8Array;
      const [, packed] = result.reference;
      return (typeof packed === 'string' ? JSON.parse(packed) : packed) as Uint8Array;
    },
    decode: (bytes) => new StandInResult([partitionId, bytes]),
  };
}

export function sentCommit(commit: CommitResult): SentCommit {
  const { result } = commit;
  if (typeof result !== 'object') return commit;
  return {
    ...commit,
    result: Array.isArray(result) ? { list: result.map(sentResult) } : sentResult(result),
  };
}

function sentResult(result: unknown): unknown {
  if (result instanceof StandInResult) return result.reference;
  if (result instanceof Uint8Array) return result;
  // Any other object was parsed from the JSON of a cached response or a peer, and needs no machine.
  return typeof result === 'object'
    ? ([0, JSON.stringify(result)] satisfies ResultReference)
    : result;
}
