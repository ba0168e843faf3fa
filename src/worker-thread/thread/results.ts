// With the option `worker`, the state machines run in the application's thread, and the objects
// that `apply` returns stay there (`application/results.ts`). But the node needs each result in
// encoded form: packed, for peers and cached responses, and as JSON, for network clients. So the
// application sends those forms, and the node gets a stand-in for each result, which yields them
// when it is encoded. When a write of the application is answered, its stand-in goes back as a
// reference, by which the application finds the original object.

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

/** What the node gets from `apply`. A plain list has only primitives, which need no stand-ins. */
export function resultsOf(partitionId: PartitionId, sent: SentResults): unknown[] | undefined {
  if (sent === undefined || Array.isArray(sent)) return sent;
  const { batchId, packed, json } = sent;
  return packed.map((each, at) =>
    each === '' ? undefined : new StandInResult([partitionId, each, batchId, at], json?.[at]),
  );
}

/**
 * The `resultCodec` that the node sees. The node packs whatever `encode` returns as JSON, unless it
 * is bytes (`packResult`). So a result that is already packed as JSON is parsed here, or it would
 * be encoded twice.
 */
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
