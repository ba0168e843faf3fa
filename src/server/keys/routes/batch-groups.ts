// The operation `group` of a batch: writes to keys of one partition, which are replicated in one
// call, with one idempotency key.
//
// A split may put those keys into different partitions. So the client names the version of the
// partition's range of hashes, which every split or merge raises, and the group is written only
// under that version. A retry after a split or merge writes nothing: it gets the first attempt's
// cached result, or else `moved`.

import { isKommanderError, KommanderError } from '../../../base/errors.ts';
import { errorFields } from '../../../base/http-errors.ts';
import type { Group, GroupOutcome } from '../../../client/protocol/batch.ts';
import type { Caller } from '../../../http/caller.ts';
import {
  type CallerTiming,
  idempotentWriteOptions,
  scopedOptions,
} from '../../../http/idempotency.ts';
import type { RoutedCommit } from '../../../index.ts';
import { commandEntryType, type KeyValueCommand } from '../store/command.ts';
import { encodeWrite } from '../store/extended-command.ts';
import { commandOf } from './batch-operations.ts';
import { versionOf, whenKeysReleased } from './calls.ts';
import { requireLifetimes } from './extended-writes.ts';
import type { ServedKeys } from './state.ts';

/** `moved`: the group has had no effect, and none of its attempts ever will. */
export async function writeGroup(
  store: ServedKeys,
  caller: Caller,
  group: Group,
  timing: CallerTiming,
): Promise<GroupOutcome | { readonly moved: true }> {
  const { node } = store;
  const commands = group.writes.map(commandOf);
  const keys = commands.map(({ key }) => key);
  for (const key of keys) caller.check('write', { key });
  const idempotency = scopedOptions(
    caller,
    keys[0] ?? '',
    idempotentWriteOptions(group, store, timing),
  );
  const lifetimes = commands.flatMap(({ lifetime }) => lifetime ?? []);
  // Keys that expire need version 2 of the store's state machine.
  if (lifetimes.length > 0) await requireLifetimes(store, keys[0] ?? '', lifetimes, {});
  // Wait for this node's local locks on these keys (`withKeyHeld`).
  const keysReleased = whenKeysReleased(store, keys);
  if (keysReleased !== undefined) await keysReleased;
  checkRange(store, keys, group.rangeVersion);
  const entries = commands.map((each) => ({ type: commandEntryType, data: encodeWrite(each) }));
  const options = { ...idempotency, ifRangeVersion: group.rangeVersion };
  try {
    return outcomeOf(commands, await node.route(keys[0] ?? '').replicate(entries, options));
  } catch (error) {
    const isFinal = isKommanderError(error, 'PARTITION_MOVED') && 'rangeVersion' in error.details;
    if (!isFinal) throw error;
    return { moved: true };
  }
}

/**
 * Checks that all keys are in the group's range. If this node's map has a later range version, no
 * check is needed: the leader then writes nothing, and returns only a cached result.
 * @throws PARTITION_MOVED
 */
function checkRange(
  { node, leaders }: ServedKeys,
  keys: readonly string[],
  rangeVersion: number,
): void {
  const partitionId = node.partitionOf(keys[0] ?? '');
  const knownVersion = leaders.ranges().get(partitionId)?.rangeVersion ?? 0;
  if (knownVersion > rangeVersion) return;
  if (knownVersion === rangeVersion && keys.every((key) => node.partitionOf(key) === partitionId))
    return;
  throw new KommanderError(
    `this node knows no range of version ${rangeVersion} with all keys of the group; nothing was written, ask another node, or send the writes one by one`,
    { code: 'PARTITION_MOVED', details: { partitionId } },
  );
}

function outcomeOf(commands: readonly KeyValueCommand[], commit: RoutedCommit): GroupOutcome {
  const { partitionId, term, timestamp, repeated = false } = commit;
  const results = commands.map(({ key }, at) => {
    const version = versionOf(key, { partitionId, result: (commit.result as unknown[])[at] });
    return typeof version === 'number' ? version : errorFields(version);
  });
  return { partition: partitionId, term, timestamp, repeated, results };
}
