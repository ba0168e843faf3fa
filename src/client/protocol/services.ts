// The calls of services as the client and a node exchange them: in a batch, or alone with
// `POST /v1/services`. Inputs and results are strings, encoded by `values.ts`.

import type { HttpErrorBody } from '../../base/http-errors.ts';
import type { GetOptions } from '../api.ts';

/** Bytes of the body of a call. */
export const callBytesMax = 1_048_576;

/**
 * Tells a page of any origin whether the node allows that origin. It needs no token and no
 * preflight.
 */
export const originPath = '/v1/origin';

interface IdempotencyFields {
  readonly idempotencyKey?: string | undefined;
  /** Numbers the commands that use one key in turn. */
  readonly sequence?: number | undefined;
  /** The time since the client's first attempt of this command. */
  readonly ageMs?: number | undefined;
}

/**
 * A command or a query. A client has only the service's types and cannot tell which, so it treats
 * a name as a query until an answer says otherwise.
 */
export interface ServiceOperation
  extends IdempotencyFields,
    Pick<GetOptions, 'consistency' | 'maxStalenessMs'> {
  readonly op: 'service';
  readonly service: string;
  readonly name: string;
  readonly input: string;
  readonly waitForMessages?: boolean | undefined;
  /**
   * Set by the client when an earlier attempt of this query got no answer. The query may be
   * blocking that node's event loop, so this node ends it after a moment rather than be blocked
   * too.
   */
  readonly isBrief?: boolean | undefined;
}

/**
 * One operation of a batch: concurrent commands for one partition, which share an idempotency key
 * and are written to its log together. The group names the partition's range of key hashes, and
 * that range's version. A split or merge raises the version, and the group then has no effect.
 */
export interface CommandGroup extends IdempotencyFields {
  readonly op: 'commands';
  readonly service: string;
  readonly fromHash: number;
  readonly endHash: number;
  readonly rangeVersion: number;
  readonly calls: readonly (readonly [name: string, input: string])[];
}

/**
 * The final outcome of a call, which is never retried. A string means success, and is the encoded
 * result. An object is the error.
 */
export type Verdict = string | (HttpErrorBody & { readonly cause?: string | undefined });

export interface ServiceOutcome {
  readonly result: Verdict;
  readonly isQuery: boolean;
  /**
   * Where the key was in the call's input, so that the client can guess the key of the next call:
   * the name of a field, or an empty list if the input itself is the key.
   */
  readonly keyPath?: readonly [] | readonly [string] | undefined;
  /** The fields of a `LeaderHint` for the partition. */
  readonly hint?: object | undefined;
}

export interface CommandGroupOutcome extends Pick<ServiceOutcome, 'hint'> {
  /** Null for a call that the node has left out of the group. The client then sends it alone. */
  readonly result: readonly (Verdict | null)[];
}

/** The key at a `keyPath`; undefined if the input has none there. */
export function keyAt(input: unknown, [field]: readonly string[]): string | undefined {
  const key: unknown = field === undefined ? input : Reflect.get(Object(input), field);
  return typeof key === 'string' || typeof key === 'number' ? String(key) : undefined;
}
