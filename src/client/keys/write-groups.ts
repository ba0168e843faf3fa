// Sends puts and deletes in groups. A write with a lease goes alone. So do all writes for a while
// after a refusal that holds for every group, as when a proxy passes no batches.

import { isKommanderError, type KommanderError } from '../../base/errors.ts';
import type { Written } from '../api.ts';
import type { Request } from '../core/attempts.ts';
import type { KnownRange } from '../core/key-leaders.ts';
import { stopwatch } from '../core/runtime.ts';
import { unbatchedMs } from '../core/servers.ts';
import { operationOf, type Write, type Writer, writeAlone } from '../core/sessions.ts';
import {
  callAsGroup,
  type GroupKind,
  joinGroup,
  type Limits,
  mayGroup,
  type Outcomes,
} from '../core/write-groups.ts';
import { errorOf, type Fields } from '../protocol/answers.ts';
import type { GroupOutcome, Operation } from '../protocol/batch.ts';

/**
 * A class and not a literal, so that V8 keeps allocating it in the young generation, although it
 * lives until its answer comes.
 */
class GroupedWrite {
  readonly write: Write;
  readonly operation: Operation;

  constructor(write: Write, operation: Operation) {
    this.write = write;
    this.operation = operation;
  }
}

const writes: GroupKind<KnownRange, GroupedWrite, Written> = {
  leaderOf: ({ servers }, _, { write }) => servers.keyLeaders?.leaderOf(write.key),
  sendSingle: (writer, { write }, limits) => writeAlone(writer, write, limits),
  sendGroup: writeTogether,
  forget: ({ servers }, range) => servers.keyLeaders?.forgetRange(range),
};

/** Makes a write, together with others if it can. */
export function writeInGroup(writer: Writer, write: Write, limits: Limits): Promise<Written> {
  const { keyLeaders } = writer.servers;
  const mayJoin =
    write.lease === undefined &&
    mayGroup(writer) &&
    (keyLeaders?.groupRefusalAgeMs?.() ?? unbatchedMs) >= unbatchedMs;
  const range = mayJoin ? keyLeaders?.rangeOf(write.key) : undefined;
  const operation = range && operationOf(write);
  if (range === undefined || operation === undefined) return writeAlone(writer, write, limits);
  const { key, value = '', valueBase64 = '' } = operation;
  const charCount = key.length + value.length + valueBase64.length;
  const call = new GroupedWrite(write, operation);
  return joinGroup(writes, writer, { range, call, charCount, limits });
}

async function writeTogether(
  writer: Writer,
  range: KnownRange,
  { calls, limits }: { readonly calls: readonly GroupedWrite[]; readonly limits: Limits },
): Promise<Outcomes<Written>> {
  const { keyLeaders } = writer.servers;
  const operations = calls.map(({ operation }) => operation);
  const requestOf = (idempotencyKey: string, sequence: number): Request<Outcomes<Written>> => ({
    method: 'PUT',
    key: operations[0]?.key,
    operation: (ageMs) => ({
      op: 'group',
      rangeVersion: range.version,
      idempotencyKey,
      sequence,
      ageMs,
      writes: operations,
    }),
    takeOutcome(fields) {
      // `moved`: the range has changed, so nothing was written. No outcomes means "send alone".
      if (fields.moved !== true) return outcomesIn(fields, calls.length);
      keyLeaders?.forgetRange(range);
      return [];
    },
  });
  try {
    return await callAsGroup(writer, requestOf, limits);
  } catch (error) {
    if (keyLeaders && isKommanderError(error, 'UPGRADE_NEEDED'))
      keyLeaders.groupRefusalAgeMs = stopwatch();
    throw error;
  }
}

/** Undefined if the fields are not those of a node. */
function outcomesIn(fields: Fields, count: number): Outcomes<Written> | undefined {
  if (!Array.isArray(fields.results) || fields.results.length !== count) return undefined;
  const { partition, term, repeated, timestamp: last } = fields as object as GroupOutcome;
  const outcomes = fields.results.map((index: unknown, at): Written | KommanderError | undefined =>
    typeof index === 'number'
      ? { partition, index, term, timestamp: last - (count - 1 - at), repeated }
      : errorOf(Object(index) as Fields),
  );
  return outcomes.includes(undefined) ? undefined : (outcomes as Outcomes<Written>);
}
