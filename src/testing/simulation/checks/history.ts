// Checks that the history that simulated clients saw is linearizable under the sequential model.
// The order of the log is tried first, because it explains the whole history if the library is
// right. All other orders are searched only if that one fails.

import type { PartitionId } from '../../../ports/wal.ts';
import type { LogIndex } from '../../../raft/types.ts';
import { checkLinearizability, type LinearizabilityResult } from '../../linearizability/check.ts';
import type { SequentialModel } from '../../linearizability/history.ts';
import { historyText } from '../../linearizability/history-text.ts';
import {
  type Clients,
  type SeenOperation,
  type UnknownWrite,
  writeName,
} from '../clients/clients.ts';
import { partitionRecord, type Safety } from '../records/safety.ts';
import { callUserCode, ViolationError } from '../records/violation.ts';
import type { World } from '../world.ts';

interface AppliedWrite {
  readonly partitionId: PartitionId;
  readonly index: LogIndex;
  readonly logicalTime: number;
  readonly isAnswered: boolean;
  readonly result: unknown;
}

type Model = SequentialModel<unknown, unknown, unknown>;

/** Milliseconds of real time for the comparison with the model. */
const checkMsMax = 20_000;

/** @returns whether the check reached a verdict within its time */
export function checkHistory(
  world: World,
  clients: Clients,
  parts: { readonly model: Model; readonly isUnique: boolean },
): boolean {
  const unknownWrites = parts.isUnique
    ? resolveUnknownWrites(world, clients)
    : clients.unknownWrites.map(asUnanswered);
  const histories = Map.groupBy([...clients.history, ...unknownWrites], (row) => row.object);
  let isChecked = true;
  // The whole history is linearizable if the history of each object is.
  for (const history of histories.values()) {
    const result = callUserCode('the model', () => check(parts.model, history, world.safety));
    if (result.verdict === 'unknown') isChecked = false;
    if (result.verdict !== 'illegal') continue;
    const where = result.key === undefined ? '' : ` on ${result.key}`;
    throw new ViolationError(
      'Linearizability: the operations look as if they had happened one by one, each while it was under way',
      `no order of the operations${where} explains what the clients saw\n${historyText(parts.model, history, { result })}`,
      history[0]?.partitionId,
    );
  }
  return isChecked;
}

function check(
  model: Model,
  history: readonly SeenOperation[],
  safety: Safety,
): LinearizabilityResult<unknown, unknown> {
  const options = { timeLimitMs: checkMsMax };
  const ordered = inLogOrder(history, safety);
  if (ordered !== undefined) {
    const result = checkLinearizability(model, ordered, options);
    if (result.verdict === 'linearizable') return result;
  }
  return checkLinearizability(model, history, options);
}

/**
 * Narrows each write to the interval between its predecessor in the log and the moment (logical
 * time) at which a state machine first got it. An order that explains the narrowed history also
 * explains the real one.
 * @returns undefined if the log contradicts what the clients saw
 */
function inLogOrder(
  history: readonly SeenOperation[],
  safety: Safety,
): readonly SeenOperation[] | undefined {
  const ordered: SeenOperation[] = [];
  for (const operation of history) {
    const { entries } = partitionRecord(safety, operation.partitionId).order;
    const entry = operation.index === undefined ? undefined : entries.get(operation.index);
    if (entry === undefined || operation.returnedAt === undefined) {
      ordered.push(operation);
      continue;
    }
    // Moments are integers, so adding 0.5 gives a time strictly between two events.
    const afterPredecessor = (entries.get(entry.previousIndex)?.logicalTime ?? 0) + 0.5;
    const calledAt = Math.max(operation.calledAt, afterPredecessor);
    const returnedAt = Math.min(operation.returnedAt, entry.logicalTime);
    if (calledAt > returnedAt) return undefined;
    ordered.push({ ...operation, calledAt, returnedAt });
  }
  return ordered;
}

function asUnanswered({
  partitionId,
  object,
  client,
  input,
  calledAt,
}: UnknownWrite): SeenOperation {
  const nothing = { index: undefined, output: undefined, returnedAt: undefined };
  return { partitionId, object, client, input, calledAt, ...nothing };
}

/**
 * Resolves the writes of unknown outcome from the records of the run: a write that was never
 * applied had no effect, and an applied write took effect when the first state machine got it.
 * Clients could not know this, but it makes the check quick.
 */
function resolveUnknownWrites(world: World, clients: Clients): readonly SeenOperation[] {
  const applied = new Map<string, AppliedWrite>();
  for (const { partitionId, order } of world.safety.partitions.values()) {
    for (const [index, { content, isAnswered, logicalTime, result }] of order.entries) {
      const write = { partitionId, index, logicalTime, isAnswered, result };
      applied.set(writeName(world, partitionId, content), write);
    }
  }
  let count = 0;
  return clients.unknownWrites.flatMap((write) => {
    const { partitionId, object, content, input, output, calledAt } = write;
    const entry = applied.get(writeName(world, partitionId, content));
    if (entry === undefined) return [];
    count += 1;
    // The write gets a client of its own, because the real client went on without the answer.
    const client = `unknown ${count}`;
    // A single replica may store the write and die before `apply` returns; the others then get it
    // in a snapshot.
    if (!entry.isAnswered) return [asUnanswered({ ...write, client })];
    const seen = callUserCode('the output of a write', () => output(entry.result));
    const { index, logicalTime: returnedAt } = entry;
    const row = { object, index, client, input, output: seen, calledAt, returnedAt };
    return [{ ...row, partitionId: entry.partitionId }];
  });
}
