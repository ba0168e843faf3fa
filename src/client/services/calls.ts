// Sends one command or query of a service from the client, outside any group of commands
// (`command-groups.ts`), and decodes its result. The client has only the service's types, so it
// learns from the node's answers which names are commands and which are queries.

import { isKommanderError, type KommanderError, UntypedKommanderError } from '../../base/errors.ts';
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

/** A client's state for one remote service. */
export interface Remote {
  readonly writer: Writer;
  readonly service: string;
  /**
   * By name, what earlier answers have reported: whether it is a query, and where its input has the
   * key. It is only a hint, which the node checks.
   */
  readonly names: Map<string, Pick<ServiceOutcome, 'isQuery' | 'keyPath'>>;
  /** For each query that has had no answer, the server whose event loop it may be blocking. */
  readonly suspectsByQuery: Map<string, SuspectServer>;
  /** These two are absent in a client that sends each call by itself, to any server. */
  readonly ranges?: ServiceRanges;
  readonly callInGroup?: (call: ServiceCall, limits: Limits) => Promise<FinalResult>;
}

export interface ServiceCall {
  readonly name: string;
  /** Serialized when the call began, so that all attempts send the same. */
  readonly input: string;
  /** The hash of its key, if that can be guessed. */
  readonly hash: number | undefined;
  /** It is a command of the library's own, which carries on accepted work. */
  readonly isUrgent?: boolean;
}

/**
 * The decoded result of a call. An error here is the service's final answer, and is not retried.
 */
export type FinalResult =
  { readonly value: unknown; readonly error?: undefined } | { readonly error: KommanderError };

export type OperationOptions = Omit<ServiceOperation, 'op' | 'service' | 'name' | 'input'>;

export async function callAlone(
  remote: Remote,
  call: ServiceCall,
  callOptions: OperationOptions,
  limits: CallOptions,
): Promise<FinalResult> {
  const { writer, names } = remote;
  if (
    callOptions.idempotencyKey !== undefined ||
    (callOptions.consistency ?? callOptions.maxStalenessMs) !== undefined
  )
    return await send(remote, call, callOptions, limits);
  const isQuery = names.get(call.name)?.isQuery;
  let remainingLimits = limits;
  // An unknown name is first sent as a query, without an idempotency key. A node refuses a command
  // that is sent that way, so the attempt cannot write. Thus the caller of a query is never told
  // that it may have written.
  if (isQuery ?? callOptions.waitForMessages === undefined) {
    const elapsedMs = stopwatch();
    const queryOptions = isQuery ? callOptions : ({ consistency: 'linearizable' } as const);
    const finalResult = await send(remote, call, queryOptions, limits).catch((error: unknown) => {
      if (isCommandSentAsQuery(error)) return { error: error as KommanderError };
      throw error;
    });
    if (!isCommandSentAsQuery(finalResult.error)) return finalResult;
    const { timeoutMs = writer.timeoutMs } = limits;
    remainingLimits = { ...limits, timeoutMs: Math.max(1, timeoutMs - elapsedMs()) };
  }
  return await inSession(writer, (idempotencyKey, sequence) =>
    send(remote, call, { ...callOptions, idempotencyKey, sequence }, remainingLimits),
  );
}

/** Whether a node has refused a command that was sent as a query. */
function isCommandSentAsQuery(error: unknown): boolean {
  if (!isKommanderError(error, 'INVALID_ARGUMENT')) return false;
  return error.details.argument === 'options' || error.details.argument === 'idempotencyKey';
}

function send(
  remote: Remote,
  { name, input, hash }: ServiceCall,
  callOptions: OperationOptions,
  limits: CallOptions,
): Promise<FinalResult> {
  const { writer, service, names } = remote;
  const operation = { op: 'service', service, name, input, ...callOptions } as const;
  const request = new ServiceRequest(remote, operation, hash, (fields) => {
    const { result, isQuery, keyPath } = fields as Partial<ServiceOutcome>;
    if (typeof isQuery !== 'boolean') return undefined;
    names.set(name, { isQuery, keyPath: Array.isArray(keyPath) ? keyPath : undefined });
    return decodeFinalResult(result);
  });
  return callServers(writer, request, limits);
}

/** A class with a lazy `body`, so that a request that joins a batch never makes its body. */
export class ServiceRequest<Result> implements Request<Result> {
  readonly method = 'POST';
  readonly isWrite: boolean;
  readonly operation: Request<Result>['operation'];
  readonly slowQueryState: SlowQueryState | undefined;
  readonly #remote: Remote;
  readonly #payload: ServiceOperation | CommandGroup;
  readonly #hash: number | undefined;
  readonly #decode: (fields: Fields) => Result | undefined;
  #body: string | undefined;

  constructor(
    remote: Remote,
    payload: ServiceOperation | CommandGroup,
    hash: number | undefined,
    decode: (fields: Fields) => Result | undefined,
  ) {
    this.#remote = remote;
    this.#payload = payload;
    this.#hash = hash;
    this.#decode = decode;
    this.isWrite = payload.idempotencyKey !== undefined;
    const isQuery = payload.op === 'service' && !this.isWrite;
    this.slowQueryState = isQuery
      ? new SlowQueryState(remote.suspectsByQuery, payload.name)
      : undefined;
    if (payload.op === 'commands' || payload.input.length <= batchLimits.valueBytesMax)
      this.operation = (ageMs) => (ageMs > 0 && this.isWrite ? { ...payload, ageMs } : payload);
  }

  get body(): string {
    this.#body ??= JSON.stringify(this.#payload);
    return this.#body;
  }

  withShortTimeout(): Request<Result> {
    const payload = { ...this.#payload, isBrief: true };
    return new ServiceRequest(this.#remote, payload, this.#hash, this.#decode);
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
    return this.#decode(fields);
  }
}

/**
 * Decodes the `result` of an answer: a string is the serialized value, and an object is the error.
 * Undefined if it is malformed.
 */
export function decodeFinalResult(verdict: unknown): FinalResult | undefined {
  try {
    if (typeof verdict === 'string') return { value: unpackValue(verdict) };
    const fields = Object(verdict) as Fields;
    const error = errorOf(fields);
    if (error === undefined || typeof fields.cause !== 'string') return error && { error };
    const { message, code, details, mayHaveCommitted } = error;
    const cause = unpackValue(fields.cause);
    return {
      error: new UntypedKommanderError(message, { code, details, mayHaveCommitted, cause }),
    };
  } catch {
    // The text is not a value.
    return undefined;
  }
}
