// One call of a service in a request or operation of its own, and what its answer means.

import { FreeKommanderError, isKommanderError, type KommanderError } from '../../base/errors.ts';
import type { CallOptions } from '../api.ts';
import type { Request } from '../core/attempts.ts';
import { callServers } from '../core/call-attempts.ts';
import { stopwatch } from '../core/runtime.ts';
import { inSession, type Writer } from '../core/sessions.ts';
import { SlowQueryState, type SuspectServer } from '../core/slow-query-failover.ts';
import type { Limits } from '../core/write-groups.ts';
import { errorOf, type Fields, fieldsIn } from '../protocol/answers.ts';
import { batchLimits } from '../protocol/batch.ts';
import type { CommandGroup, ServiceOperation, ServiceOutcome } from '../protocol/services.ts';
import { unpackValue } from '../protocol/values.ts';
import type { ServiceRanges } from './ranges.ts';

/** One service of one client. */
export interface Remote {
  readonly writer: Writer;
  readonly service: string;
  /** What answers have told of its commands and queries. It is a guess, which the node checks. */
  readonly names: Map<string, Pick<ServiceOutcome, 'isQuery' | 'keyPath'>>;
  /** For each query that has had no answer, the server that it may be holding. */
  readonly suspicions: Map<string, SuspectServer>;
  /** These two are absent in a client that sends each call by itself, to any server. */
  readonly ranges?: ServiceRanges;
  readonly callInGroup?: (call: ServiceCall, limits: Limits) => Promise<FinalResult>;
}

export interface ServiceCall {
  readonly name: string;
  /** Packed when the call began, so that all attempts send the same. */
  readonly input: string;
  /** The hash of its key, if that can be guessed. */
  readonly hash: number | undefined;
}

/** A verdict that has been read. Its error is not that of an attempt, and must not be retried. */
export type FinalResult =
  | { readonly value: unknown; readonly error?: undefined }
  | { readonly error: KommanderError };

export type OperationOptions = Omit<ServiceOperation, 'op' | 'service' | 'name' | 'input'>;

export async function callAlone(
  remote: Remote,
  call: ServiceCall,
  terms: OperationOptions,
  limits: CallOptions,
): Promise<FinalResult> {
  const { writer, names } = remote;
  if (
    terms.idempotencyKey !== undefined ||
    (terms.consistency ?? terms.maxStalenessMs) !== undefined
  )
    return await send(remote, call, terms, limits);
  const isQuery = names.get(call.name)?.isQuery;
  let rest = limits;
  // An unknown name is first sent as a query, without an idempotency key. A node refuses a command
  // that is sent that way, so the attempt cannot write. Thus the caller of a query is never told
  // that it may have written.
  if (isQuery ?? terms.waitForMessages === undefined) {
    const elapsedMs = stopwatch();
    const asQuery = isQuery ? terms : ({ consistency: 'linearizable' } as const);
    const ending = await send(remote, call, asQuery, limits).catch((error: unknown) => {
      if (saysCommand(error)) return { error: error as KommanderError };
      throw error;
    });
    if (!saysCommand(ending.error)) return ending;
    const { timeoutMs = writer.timeoutMs } = limits;
    rest = { ...limits, timeoutMs: Math.max(1, timeoutMs - elapsedMs()) };
  }
  return await inSession(writer, (idempotencyKey, sequence) =>
    send(remote, call, { ...terms, idempotencyKey, sequence }, rest),
  );
}

/** Whether a node has refused a command that was sent as a query. */
function saysCommand(error: unknown): boolean {
  if (!isKommanderError(error, 'INVALID_ARGUMENT')) return false;
  return error.details.argument === 'options' || error.details.argument === 'idempotencyKey';
}

function send(
  remote: Remote,
  { name, input, hash }: ServiceCall,
  terms: OperationOptions,
  limits: CallOptions,
): Promise<FinalResult> {
  const { writer, service, names } = remote;
  const operation = { op: 'service', service, name, input, ...terms } as const;
  const request = new ServiceRequest(remote, operation, hash, (fields) => {
    const { result, isQuery, keyPath } = fields as Partial<ServiceOutcome>;
    if (typeof isQuery !== 'boolean') return undefined;
    names.set(name, { isQuery, keyPath: Array.isArray(keyPath) ? keyPath : undefined });
    return endingOf(result);
  });
  return callServers(writer, request, limits);
}

/** A class with a lazy `body`, so that a request that joins a batch never makes its body. */
export class ServiceRequest<Result> implements Request<Result> {
  readonly method = 'POST';
  readonly isWrite: boolean;
  readonly operation: Request<Result>['operation'];
  readonly holding: SlowQueryState | undefined;
  readonly #remote: Remote;
  readonly #given: ServiceOperation | CommandGroup;
  readonly #hash: number | undefined;
  readonly #read: (fields: Fields) => Result | undefined;
  #body: string | undefined;

  constructor(
    remote: Remote,
    given: ServiceOperation | CommandGroup,
    hash: number | undefined,
    read: (fields: Fields) => Result | undefined,
  ) {
    this.#remote = remote;
    this.#given = given;
    this.#hash = hash;
    this.#read = read;
    this.isWrite = given.idempotencyKey !== undefined;
    const isQuery = given.op === 'service' && !this.isWrite;
    this.holding = isQuery ? new SlowQueryState(remote.suspicions, given.name) : undefined;
    if (given.op === 'commands' || given.input.length <= batchLimits.valueBytesMax)
      this.operation = (ageMs) => (ageMs > 0 && this.isWrite ? { ...given, ageMs } : given);
  }

  get body(): string {
    this.#body ??= JSON.stringify(this.#given);
    return this.#body;
  }

  brief(): Request<Result> {
    const given = { ...this.#given, isBrief: true };
    return new ServiceRequest(this.#remote, given, this.#hash, this.#read);
  }

  path(ageMs: number): string {
    return `/v1/services${ageMs > 0 && this.isWrite ? `?age-ms=${ageMs}` : ''}`;
  }

  headers(): Record<string, string> {
    return { 'content-type': 'application/json' };
  }

  leader(): string | undefined {
    return this.#remote.ranges?.rangeAt(this.#hash)?.leader;
  }

  async take(reply: { text(): Promise<string> }): Promise<Result | KommanderError | undefined> {
    const fields = fieldsIn(await reply.text());
    // A slow query has failed after its answer had begun.
    return 'error' in fields ? errorOf(Object(fields.error) as Fields) : this.takeOutcome(fields);
  }

  takeOutcome(fields: Fields): Result | undefined {
    this.#remote.ranges?.noteHint(fields.hint);
    return this.#read(fields);
  }
}

/** Undefined if it is not the verdict of a node. */
export function endingOf(verdict: unknown): FinalResult | undefined {
  try {
    if (typeof verdict === 'string') return { value: unpackValue(verdict) };
    const fields = Object(verdict) as Fields;
    const error = errorOf(fields);
    if (error === undefined || typeof fields.cause !== 'string') return error && { error };
    const { message, code, details, mayHaveCommitted } = error;
    const cause = unpackValue(fields.cause);
    return { error: new FreeKommanderError(message, { code, details, mayHaveCommitted, cause }) };
  } catch {
    // The text is not a value.
    return undefined;
  }
}
