// The errors of a query that has reached its replica. Each has the query's name in `details.query`,
// by which the node tells it from whatever a raw state machine may throw. None shows any SQL,
// because the caller may be a stranger.

import { isKommanderError, KommanderError, UntypedKommanderError } from '../../base/errors.ts';
import type { PartitionId } from '../../ports/wal.ts';
import { deserializeCause, type StoredValue, serializeCause } from '../commands/kept-cause.ts';
import { reasonOf } from '../commands/thrown.ts';
import { type Unmovable, unmovableTexts } from '../incidents.ts';

/**
 * How long a query may block the event loop if its limits have `isBrief`. A client sets that when
 * the same query may be blocking another node already.
 */
export const briefMs = 300;

/** A query in one partition. */
export interface NamedQuery {
  readonly partitionId: PartitionId;
  readonly name: string;
}

/** Whether one of the functions below has made this error, on any node. */
export function isQueryError(error: unknown): error is KommanderError {
  return isKommanderError(error) && typeof error.details.query === 'string';
}

/** The query has called `refuse`. */
export function queryRefused(
  { name }: NamedQuery,
  { code, details }: { readonly code: string; readonly details: unknown },
): KommanderError {
  return new KommanderError(`${name} was refused: ${code}`, {
    code: 'COMMAND_REFUSED',
    details: { refusal: code, query: name },
    cause: deserializeCause(serializeCause(details)),
  });
}

/** The query has thrown an ordinary error, not a programming error such as a TypeError. */
export function queryThrew({ name }: NamedQuery, cause: unknown): KommanderError {
  const reason = reasonOf(cause);
  return new KommanderError(`the state machine refused the query: ${reason}`, {
    code: 'REQUEST_REFUSED',
    details: { reason, query: name },
    cause,
  });
}

/** @param bug where the program is wrong */
export function queryBug(
  { name }: NamedQuery,
  cause: Error,
  bug: 'query' | 'result',
): KommanderError {
  const reason = reasonOf(cause);
  const problem = bug === 'query' ? 'threw an error' : 'has an answer that cannot be sent';
  return new KommanderError(
    `the query ${name} ${problem}: ${reason} (the log event query-bug has the stack)`,
    { code: 'REQUEST_REFUSED', details: { reason, query: name, bug }, cause },
  );
}

/**
 * The query has read `context.caller`, but the request withheld the caller. The node that has
 * sent it then asks again with the caller.
 */
export function queryNeedsCaller({ name }: NamedQuery): KommanderError {
  const reason = 'it reads context.caller, which the request has withheld';
  return new KommanderError(`the query ${name} was stopped: ${reason}`, {
    code: 'REQUEST_REFUSED',
    details: { reason, query: name, stoppedBy: 'caller' },
  });
}

/** Whether `queryNeedsCaller` has made this error, on any node. */
export function needsCaller(error: unknown): error is KommanderError {
  return isQueryError(error) && error.details.stoppedBy === 'caller';
}

/** The call timed out before the query had its answer. */
export function queryTimedOut({ partitionId, name }: NamedQuery): KommanderError {
  return new KommanderError(
    `the query ${name} had no answer in time, and was stopped; allow a longer timeoutMs, or see \`kommander explain\` for its slow statement`,
    { code: 'READ_TIMEOUT', details: { partitionId, query: name } },
  );
}

/** The query was allowed only `briefMs`, and needs longer. */
export function queryNotBrief({ partitionId, name }: NamedQuery): KommanderError {
  return new KommanderError(
    `the query ${name} holds a node for more than ${briefMs} ms, and may be what keeps another node from answering; it was stopped here. Let it compute less`,
    { code: 'READ_TIMEOUT', details: { partitionId, query: name, stoppedBy: 'brevity' } },
  );
}

/** The query would block the node for longer than a call without `timeoutMs` may. */
export function queryBlocks({ partitionId, name }: NamedQuery, why?: Unmovable): KommanderError {
  const advice =
    why === undefined ? 'Let its JavaScript compute less.' : unmovableTexts[why].advice;
  return new KommanderError(
    `the query ${name} would block its node for too long, and was stopped. ${advice} To let it block, call it through node.service with a timeoutMs`,
    { code: 'READ_TIMEOUT', details: { partitionId, query: name, stoppedBy: 'blocking' } },
  );
}

/** The query's reader (the child process for slow statements) has failed, and would fail again. */
export function queryGivenUp({ name }: NamedQuery, reason: string): KommanderError {
  return new KommanderError(`the query ${name} was stopped: ${reason}`, {
    code: 'REQUEST_REFUSED',
    details: { reason, query: name, stoppedBy: 'reader' },
  });
}

/** The node has no memory for the rows of the query, or for the text of its answer. */
export function queryTooLarge(
  { name }: Pick<NamedQuery, 'name'>,
  { details }: KommanderError,
): KommanderError {
  return new UntypedKommanderError(
    `the result of the query ${name} does not fit into the memory of node ${details.nodeId}; select fewer columns, read it in pages with LIMIT, or give the node more memory`,
    { code: 'MEMORY_FULL', details: { ...details, query: name } },
  );
}

/** Too many calls of the query wait for a reader. */
export function queryQueueFull({ name }: NamedQuery, full: KommanderError): KommanderError {
  return new UntypedKommanderError(`the query ${name} is slow, and ${full.message}`, {
    code: 'QUEUE_FULL',
    details: { ...full.details, query: name },
  });
}

/**
 * Only the details of an error reach another node, so the cause of a refusal is put into them as
 * JSON.
 */
export function throwPacked(error: unknown): never {
  if (!isQueryError(error) || error.code !== 'COMMAND_REFUSED' || error.cause === undefined)
    throw error;
  const details = { ...error.details, json: JSON.stringify(serializeCause(error.cause)) };
  throw new UntypedKommanderError(error.message, { code: error.code, details });
}

/** The reverse of `throwPacked`. */
export function throwUnpacked(error: unknown): never {
  if (!isQueryError(error) || typeof error.details.json !== 'string') throw error;
  const { json, ...details } = error.details;
  const cause = deserializeCause(JSON.parse(json) as StoredValue);
  throw new UntypedKommanderError(error.message, { code: error.code, details, cause });
}
