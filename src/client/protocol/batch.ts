// The JSON of `POST /v1/kv`, as the client and the server know it: many operations on keys in one
// request, each with its own outcome. The contract is docs/server/http-api.md.

import type { HttpErrorBody } from '../../base/http-errors.ts';
import type { Expiry, GetOptions, Version, Written } from '../api.ts';
import type { LifetimeFields } from './lifetimes.ts';
import type {
  CommandGroup,
  CommandGroupOutcome,
  ServiceOperation,
  ServiceOutcome,
} from './services.ts';

export const batchLimits = {
  operationsMax: 256,
  /** Bytes of a request's body, and of all values in its answer. */
  bytesMax: 1_048_576,
  /** Bytes of one value. A larger one costs less in a request of its own than in JSON. */
  valueBytesMax: 16_384,
} as const;

/**
 * The milliseconds for which the caller waits; in a batch, a list with one for each operation.
 */
export const timeoutHeader = 'kommander-timeout-ms';

/** A value has exactly one of the two fields. */
export interface ValueFields {
  readonly value?: string | undefined;
  readonly valueBase64?: string | undefined;
}

export interface Operation
  extends ValueFields,
    LifetimeFields,
    Pick<GetOptions, 'consistency' | 'maxStalenessMs'> {
  readonly op: 'get' | 'put' | 'delete';
  readonly key: string;
  readonly ifIndex?: number | undefined;
  readonly idempotencyKey?: string | undefined;
  readonly sequence?: number | undefined;
  readonly ageMs?: number | undefined;
}

/** Writes to keys of one range, with one idempotency key. */
export interface Group extends Pick<Operation, 'idempotencyKey' | 'sequence' | 'ageMs'> {
  readonly op: 'group';
  readonly rangeVersion: number;
  /** Puts and deletes without idempotency keys; at most `operationsMax`. */
  readonly writes: readonly Operation[];
}

/** A command or query of the recipes. Only a command has an idempotency key. */
export interface RecipeOperation
  extends Pick<
    Operation,
    'idempotencyKey' | 'sequence' | 'ageMs' | 'consistency' | 'maxStalenessMs'
  > {
  readonly op: 'recipe';
  readonly call: { readonly kind: string };
  /**
   * Long poll: the node answers once the JSON of the answer differs from this, or after `waitMs`.
   */
  readonly unlike?: string;
  readonly waitMs?: number;
}

export interface RecipeOutcome {
  readonly result: unknown;
  /** The node that leads the partition of the recipes. */
  readonly leader: string | null;
}

/** Whatever can be a part of a batch. */
export type Part = Operation | Group | RecipeOperation | ServiceOperation | CommandGroup;

/** `timestamp` is that of the last write, and each write before it has one less. */
export interface GroupOutcome extends Omit<Written, 'index'> {
  /** For each write its index, or why the state machine has refused it. */
  readonly results: readonly (number | HttpErrorBody)[];
}

/** `at` is the position of the operation in the request. */
export type OperationOutcome = { readonly at: number } & (
  | Written
  | (Version & ValueFields & Expiry)
  | GroupOutcome
  | RecipeOutcome
  | ServiceOutcome
  | CommandGroupOutcome
  | { readonly moved: true }
  | { readonly tooLarge: true }
  | { readonly error: HttpErrorBody }
);

/** The same content as the headers `kommander-leader` and `kommander-range`. */
export interface LeaderHint {
  readonly leader: string;
  readonly range: string;
  /** Only in the answer to a batch. */
  readonly rangeVersion?: number | undefined;
}

/** One line of an answer. */
export interface OutcomeLine {
  readonly node: string;
  readonly leaders: readonly LeaderHint[];
  readonly outcomes: readonly OperationOutcome[];
}

/** How recent the state of a read must be, strongest first. */
export const consistencies = ['linearizable', 'lease', 'bounded', 'local'] as const;
