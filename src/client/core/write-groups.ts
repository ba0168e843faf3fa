// Joins writes into groups. Writes that would share a batch, and whose keys are in one partition,
// become one call with one session, which the partition appends as one list of entries. A group can
// take effect only in the version of the hash range that it names. Its writes get new keys only if
// the log answers that the group has had no effect, or if the group itself is refused
// (group-refusals.ts). What is sent differs for keys and for services, and is up to their
// `GroupKind`.

import { must } from '../../base/assert.ts';
import { isKommanderError, KommanderError } from '../../base/errors.ts';
import { asError } from '../../base/thrown.ts';
import type { CallOptions } from '../api.ts';
import { batchLimits } from '../protocol/batch.ts';
import type { Request } from './attempts.ts';
import { beforeBatch } from './batching.ts';
import { callServers, pauseMsOf } from './call-attempts.ts';
import { tokenOf, withToken } from './credentials.ts';
import { concernsGroup } from './group-refusals.ts';
import { pause, stopwatch } from './runtime.ts';
import { rankedFor } from './servers.ts';
import { inSession, type Writer } from './sessions.ts';

/** The most characters in the keys and values of a group, so that a batch has room for it. */
export const groupCharsMax = 65_536;
/** Milliseconds by which the time limits of a group's writes may differ. */
const spreadMsMax = 50;
/** How often a group is refused before its writes are sent one by one. */
export const groupRefusalsMax = 3;

export type Limits = CallOptions & { readonly timeoutMs: number };

/**
 * The outcome of each call, in order. A call without an outcome has had no effect, and is to be
 * made alone.
 */
export type Outcomes<Result> = readonly (Result | KommanderError | null)[];

/**
 * A partition's hash range, whose calls are grouped. It belongs to one client, and to one kind of
 * call.
 */
export interface Gathering {
  /** Its group that still takes calls. Only this file writes it. */
  openGroup?: object | undefined;
}

export interface GroupKind<Range, Call, Result> {
  leaderOf(writer: Writer, range: Range, first: Call): string | undefined;
  sendSingle(writer: Writer, call: Call, limits: Limits): Promise<Result>;
  sendGroup(
    writer: Writer,
    range: Range,
    group: { readonly calls: readonly Call[]; readonly limits: Limits },
  ): Promise<Outcomes<Result>>;
  /** Called when a group has failed without effect. */
  forget(writer: Writer, range: Range): void;
}

interface Joining<Range, Call> {
  readonly range: Range;
  readonly call: Call;
  /** The call's size, counted against `groupCharsMax`. */
  readonly charCount: number;
  readonly limits: Limits;
  /** A group of the library's own commands passes an overload only if it has no others. */
  readonly isUrgent?: boolean | undefined;
}

interface Group<Range, Call, Result> {
  readonly range: Range;
  /** The limits of the first call. The other calls have the same signal and token. */
  readonly limits: Limits;
  readonly token: string | undefined;
  readonly isUrgent: boolean | undefined;
  chars: number;
  readonly calls: Call[];
  /** One for each call. */
  readonly resolvers: ((result: Result | Promise<Result>) => void)[];
}

/** Whether other calls are under way with which a write could form a group. */
export function mayGroup({ gathering, admission }: Writer): boolean {
  return gathering !== undefined && admission.callCount > 1;
}

/** Makes a call together with the others of its range that begin before the next batch leaves. */
export function joinGroup<Range extends Gathering, Call, Result>(
  kind: GroupKind<Range, Call, Result>,
  writer: Writer,
  joining: Joining<Range, Call>,
): Promise<Result> {
  const { range, call, charCount, limits } = joining;
  const token = tokenOf(writer);
  if (typeof token === 'object')
    return withToken(writer, token, limits, (writerWithToken, remainingLimits) =>
      joinGroup(kind, writerWithToken, { ...joining, limits: remainingLimits }),
    );
  const currentGroup = range.openGroup as Group<Range, Call, Result> | undefined;
  const fitsCurrentGroup =
    currentGroup !== undefined &&
    currentGroup.token === token &&
    currentGroup.isUrgent === joining.isUrgent &&
    currentGroup.limits.signal === limits.signal &&
    Math.abs(currentGroup.limits.timeoutMs - limits.timeoutMs) <= spreadMsMax &&
    currentGroup.calls.length < batchLimits.operationsMax &&
    currentGroup.chars + charCount <= groupCharsMax;
  // The group keeps this token, because it says who the caller is. If the option is a function, it
  // may give another token by the time the group is sent.
  const group = fitsCurrentGroup ? currentGroup : openGroup(kind, { ...writer, token }, joining);
  group.chars += charCount;
  group.calls.push(call);
  return new Promise((resolve) => group.resolvers.push(resolve));
}

/**
 * Sends a group under one key. Nodes may differ in their tokens, code, memory and partition map, so
 * one may have run a copy of the request that another refuses. A refusal therefore counts only once
 * it has been repeated.
 *
 * @throws as `callServers`
 */
export function callAsGroup<Result>(
  writer: Writer,
  requestOf: (idempotencyKey: string, sequence: number) => Request<Result>,
  limits: Limits,
): Promise<Result> {
  return inSession(writer, async (idempotencyKey, sequence) => {
    const request = requestOf(idempotencyKey, sequence);
    const elapsedMs = stopwatch();
    const restMs = (): number => Math.max(1, limits.timeoutMs - elapsedMs());
    for (let count = 1; ; count++) {
      try {
        return await callServers(writer, request, { ...limits, timeoutMs: restMs() });
      } catch (cause) {
        if (isKommanderError(cause, 'IDEMPOTENCY_KEY_REUSED')) throw otherCopyHasRun(cause);
        if (!isKommanderError(cause) || !needsConfirmation(cause)) throw cause;
        if (count === groupRefusalsMax || restMs() < 4 * pauseMsOf(0)) throw cause;
      }
      await pause(pauseMsOf(0), limits.signal);
    }
  });
}

/** Three refusals hold for all nodes: the leader's, the log's, and the lack of groups. */
function needsConfirmation(error: KommanderError): boolean {
  const isFinal = ['TOO_MANY_SESSIONS', 'COMMAND_SKIPPED', 'UPGRADE_NEEDED'].includes(error.code);
  return !isFinal && concernsGroup(error);
}

/** Only this group has its key and sequence, so a node has run it with other calls left out. */
function otherCopyHasRun(cause: KommanderError): KommanderError {
  const message =
    'another copy of the request has taken effect, with or without this write; read the state to find out';
  return new KommanderError(message, { code: 'OUTCOME_UNKNOWN', cause });
}

/** The group takes calls until the next batch leaves for the leader of its range. */
function openGroup<Range extends Gathering, Call, Result>(
  kind: GroupKind<Range, Call, Result>,
  writer: Writer & { readonly token: string | undefined },
  { range, call, limits, isUrgent }: Joining<Range, Call>,
): Group<Range, Call, Result> {
  const group = {
    range,
    limits,
    token: writer.token,
    isUrgent,
    chars: 0,
    calls: [],
    resolvers: [],
  };
  range.openGroup = group;
  const [server] = rankedFor(writer.servers, kind.leaderOf(writer, range, call));
  beforeBatch(must(server, 'a client has a server'), () => {
    if (range.openGroup === group) range.openGroup = undefined;
    void sendGroup(kind, writer, group);
  });
  return group;
}

/** Never rejects. */
async function sendGroup<Range, Call, Result>(
  kind: GroupKind<Range, Call, Result>,
  writer: Writer,
  group: Group<Range, Call, Result>,
): Promise<void> {
  const { range, limits, calls, resolvers } = group;
  const elapsedMs = stopwatch();
  let outcomes: Outcomes<Result> = [];
  try {
    if (calls.length > 1) outcomes = await kind.sendGroup(writer, range, group);
  } catch (error) {
    if (!isKommanderError(error) || !concernsGroup(error) || elapsedMs() >= limits.timeoutMs) {
      for (const resolve of resolvers) resolve(Promise.reject(asError(error)));
      return;
    }
    kind.forget(writer, range);
  }
  const remainingLimits = { ...limits, timeoutMs: Math.max(1, limits.timeoutMs - elapsedMs()) };
  for (const [at, resolve] of resolvers.entries()) {
    const outcome = outcomes[at];
    if (outcome instanceof KommanderError) resolve(Promise.reject(outcome));
    else resolve(outcome ?? kind.sendSingle(writer, calls[at] as Call, remainingLimits));
  }
}
