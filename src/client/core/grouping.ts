// Writes that would share a batch, for keys of one partition, make a group: one
// call with one session, which the partition takes as one list. A group can take effect only in the
// version of the range that it names. Once it is certain that it has had no effect and never will,
// its writes go on alone.

import { must } from '../../base/assert.ts';
import { isKommanderError, type KommanderError } from '../../base/errors.ts';
import type { CallOptions, Written } from '../api.ts';
import { errorOf, type Fields } from '../protocol/answers.ts';
import { batchLimits, type GroupOutcome, type Operation } from '../protocol/batch.ts';
import type { Request } from './attempts.ts';
import { beforeBatch, unbatchedMs } from './batching.ts';
import { callServers } from './calling.ts';
import { tokenOf, withToken } from './credentials.ts';
import { stopwatch } from './runtime.ts';
import { forgetRange, type KnownRange, rangeOf, ranked, type Server } from './servers.ts';
import { inSession, operationOf, type Write, type Writer, writeAlone } from './sessions.ts';

/** Characters of the keys and values of a group, so that a batch has room for it. */
export const groupCharsMax = 65_536;
/** Milliseconds by which the time limits of a group's writes may differ. */
const spreadMsMax = 50;

/** Makes a write, together with others if it can. */
export function writeInGroup(writer: Writer, write: Write, limits: Limits): Promise<Written> {
  const mayJoin =
    write.lease === undefined &&
    writer.gathering !== undefined &&
    writer.admission.callCount > 1 &&
    (writer.groupRefusalAgeMs?.() ?? unbatchedMs) >= unbatchedMs;
  const range = mayJoin ? rangeOf(writer.servers, write.key) : undefined;
  const operation = range && operationOf(write);
  if (range === undefined || operation === undefined) return writeAlone(writer, write, limits);
  const { key, value = '', valueBase64 = '' } = operation;
  const chars = key.length + value.length + valueBase64.length;
  const token = tokenOf(writer);
  if (typeof token === 'object')
    return withToken(writer, token, limits, (own, rest) => writeInGroup(own, write, rest));
  const group =
    groupWithRoom<Group>(range, { token, limits, chars }) ??
    newGroup(writer, { range, limits, token, members: [], chars: 0 }, key);
  group.chars += chars;
  return new Promise((resolve, reject) => {
    group.members.push(new Member(write, operation, resolve, reject));
  });
}

export type Limits = CallOptions & { readonly timeoutMs: number };

class Member {
  readonly write: Write;
  readonly operation: Operation;
  readonly resolve: (written: Written) => void;
  readonly reject: (error: unknown) => void;

  constructor(
    write: Write,
    operation: Operation,
    resolve: Member['resolve'],
    reject: Member['reject'],
  ) {
    this.write = write;
    this.operation = operation;
    this.resolve = resolve;
    this.reject = reject;
  }
}

/** What the calls of a group have in common, and the characters that they take. */
interface Terms {
  /** Those of the first call. The others have the same signal and token. */
  readonly limits: Limits;
  readonly token: string | undefined;
  chars: number;
}

/** Calls for one range that are to be sent as one. */
export interface Gathered<Range, Member> extends Terms {
  readonly range: Range;
  readonly members: Member[];
}

type Group = Gathered<KnownRange, Member>;

/** The groups that still take calls. A range belongs to one client, and to one kind of call. */
const openGroups = new WeakMap<object, Gathered<object, unknown>>();

/** The open group of a range, if a further call is like those in it, and fits. */
export function groupWithRoom<Group extends Gathered<object, unknown>>(
  range: Group['range'],
  { token, limits, chars }: Terms,
): Group | undefined {
  const open = openGroups.get(range) as Group | undefined;
  const hasRoom =
    open !== undefined &&
    open.token === token &&
    open.limits.signal === limits.signal &&
    Math.abs(open.limits.timeoutMs - limits.timeoutMs) <= spreadMsMax &&
    open.members.length < batchLimits.operationsMax &&
    open.chars + chars <= groupCharsMax;
  return hasRoom ? open : undefined;
}

/** Lets `group` take calls until the next batch leaves for the first of `servers`. */
export function openGroup<Group extends Gathered<object, unknown>>(
  group: Group,
  servers: readonly Server[],
  send: () => Promise<void>,
): Group {
  openGroups.set(group.range, group);
  beforeBatch(must(servers[0], 'a client has a server'), () => {
    if (openGroups.get(group.range) === group) openGroups.delete(group.range);
    void send();
  });
  return group;
}

function newGroup(writer: Writer, group: Group, key: string): Group {
  return openGroup(group, ranked(writer.servers, key), () => sendGroup(writer, group));
}

/** Never rejects. */
async function sendGroup(shared: Writer, group: Group): Promise<void> {
  const { range, limits, token, members } = group;
  const writer = token === shared.token ? shared : { ...shared, token };
  const elapsedMs = stopwatch();
  try {
    const outcome = members.length > 1 ? await outcomeOf(writer, group) : 'moved';
    if (outcome !== 'moved') return answerAll(members, outcome);
  } catch (error) {
    if (isKommanderError(error, 'UPGRADE_NEEDED')) shared.groupRefusalAgeMs = stopwatch();
    if (!isKommanderError(error) || error.mayHaveCommitted || elapsedMs() >= limits.timeoutMs) {
      for (const { reject } of members) reject(error);
      return;
    }
  }
  if (members.length > 1) forgetRange(writer.servers, range);
  const rest = { ...limits, timeoutMs: Math.max(1, limits.timeoutMs - elapsedMs()) };
  for (const { write, resolve, reject } of members)
    writeAlone(writer, write, rest).then(resolve, reject);
}

type Answer = Omit<GroupOutcome, 'results'> & {
  readonly results: readonly (number | KommanderError)[];
};

function outcomeOf(writer: Writer, { range, limits, members }: Group): Promise<Answer | 'moved'> {
  const writes = members.map(({ operation }) => operation);
  return inSession(writer, (idempotencyKey, sequence) => {
    const request: Request<Answer | 'moved'> = {
      method: 'PUT',
      key: writes[0]?.key,
      operation: (ageMs) => ({
        op: 'group',
        rangeVersion: range.version,
        idempotencyKey,
        sequence,
        ageMs,
        writes,
      }),
      takeOutcome: (fields) => (fields.moved === true ? 'moved' : answerIn(fields, writes.length)),
    };
    return callServers(writer, request, limits);
  });
}

/** Undefined if the fields are not those of a node. */
function answerIn(fields: Fields, count: number): Answer | undefined {
  if (!Array.isArray(fields.results) || fields.results.length !== count) return undefined;
  const results = fields.results.map((each: unknown) =>
    typeof each === 'number' ? each : errorOf(Object(each) as Fields),
  );
  return results.includes(undefined) ? undefined : ({ ...fields, results } as object as Answer);
}

function answerAll(members: readonly Member[], answer: Answer): void {
  const { partition, term, repeated, results } = answer;
  let timestamp = answer.timestamp - members.length;
  for (const [at, { resolve, reject }] of members.entries()) {
    const index = results[at];
    timestamp += 1;
    if (typeof index === 'number') resolve({ partition, index, term, timestamp, repeated });
    else reject(index);
  }
}
