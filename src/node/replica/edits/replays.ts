// Keeps a replica from running, under edited code, an entry that has run before. At a start, such
// an entry needs a noted outcome, or else the start is refused. Later, the replica takes the state
// of a peer that has run it.

import { decode } from '../../../base/codec.ts';
import { KommanderError } from '../../../base/errors.ts';
import { serviceStepCodec } from '../../../ports/service-steps.ts';
import type { CommittedEntry, ProposalInput } from '../../../ports/state-machine.ts';
import { timestampWallMs } from '../../../time/timestamp.ts';
import {
  isWrite,
  originalEntries,
  sessionEntryIn,
  systemTypes,
  visitCommands,
} from '../../shared/index.ts';
import { isUnsettled } from '../code-gate.ts';
import { noteStoreTrouble } from '../machine-store/store-troubles.ts';
import type { Replicas } from '../state/context.ts';
import type { Edit } from '../state/edits.ts';
import { storedPages } from '../state/log-pages.ts';
import { hasReplica, type Partition } from '../state/partition.ts';
import { uncheckedReplay } from './errors.ts';
import { settle } from './marks.ts';

type Command = Pick<CommittedEntry, 'partitionId' | 'index' | 'timestamp' | 'type' | 'data'>;

/**
 * Called before the machine gets entries.
 * @throws APPLY_FAILED; also after it has made the replica unusable, so that the applier skips them
 */
export function checkEntries(
  replicas: Replicas,
  partition: Partition,
  entries: readonly CommittedEntry[],
): void {
  const { id: partitionId, applyState } = partition;
  const isReplay = entries[0]?.restored;
  if (!isReplay) settle(replicas, partitionId);
  const mark = replicas.edits.marks.get(partitionId);
  const afterIndex = Math.max(mark?.ownIndex ?? 0, applyState.machineIndex);
  const isOfPeer = (entry: CommittedEntry): boolean =>
    entry.index > afterIndex && entry.index <= (mark?.index ?? 0) && runsCode(entry);
  if (mark !== undefined && mark.index > afterIndex && entries.some(isOfPeer)) {
    const message = `the replica of partition ${partitionId} lacks commands that ran before their code was edited, and needs the state of a peer`;
    noteStoreTrouble(replicas, partitionId, { kind: 'unusable', isAfterEdit: true, message });
    throw new KommanderError(message, { code: 'APPLY_FAILED', details: { partitionId } });
  }
  if (!isReplay) return;
  const edits = editsInUse(replicas, partition);
  if (edits.length === 0) return;
  const files = replicas.replayCheck.files.get(partitionId);
  const unchecked = entries.find(
    (entry) =>
      entry.restored &&
      mayHaveRun(replicas, partition, entry) &&
      files?.earlierHashOf(entry.index, entry.timestamp) === undefined,
  );
  if (unchecked !== undefined) throw uncheckedReplay(replicas, unchecked, edits);
}

/**
 * Called when a start has replayed the committed entries. Notes up to where each partition of an
 * edited service has run, and looks at the rest of its log.
 * @throws APPLY_FAILED the killed process may have run a command there; WAL_CORRUPT
 */
export async function markEdits(replicas: Replicas): Promise<void> {
  const { ofStart, marks, uncertainEnds } = replicas.edits;
  for (const [partitionId, all] of ofStart) {
    const partition = replicas.partitions.get(partitionId);
    if (partition === undefined || partition.stopError !== undefined || !hasReplica(partition))
      continue;
    const version = partition.versionState?.facts.version ?? 0;
    const command = await firstUnapplied(replicas, partition);
    const edits = command && isSwitch(command) ? all : editsInUse(replicas, partition);
    if (command !== undefined && edits.length > 0 && uncertainEnds.has(partitionId))
      throw uncheckedReplay(replicas, command, edits);
    // A later version may be corrected until the partition has switched to it.
    if (edits.length === 0 && all.every((edit) => edit.version > version)) continue;
    const { machineIndex: ownIndex } = partition.applyState;
    const index = Math.max(ownIndex, marks.get(partitionId)?.index ?? 0);
    const unsettledIndex = command && partition.raft.log.commitIndex;
    marks.set(partitionId, { partitionId, index, ownIndex, unsettledIndex });
  }
  // `acceptOutcomesUntil` ends the wait for a peer that is lost.
  for (const partition of replicas.partitions.values())
    if (isUnsettled(replicas, partition.id) && !(await firstUnapplied(replicas, partition)))
      settle(replicas, partition.id);
}

/** What this start has edited of the state's version. Without a version, any may follow. */
function editsInUse({ edits }: Replicas, { id, versionState }: Partition): readonly Edit[] {
  const version = versionState?.facts.version ?? 0;
  return edits.ofStart.get(id)?.filter((edit) => version === 0 || edit.version === version) ?? [];
}

/** The first command beyond the commit index that may have run somewhere. */
async function firstUnapplied(
  replicas: Replicas,
  partition: Partition,
): Promise<Command | undefined> {
  const { id: partitionId, raft, gaps } = partition;
  const [fromIndex, endIndex] = [raft.log.commitIndex + 1, raft.log.lastIndex + 1];
  const range = { partitionId, fromIndex, endIndex, bytesMax: replicas.settings.appendBytesMax };
  for await (const page of storedPages(replicas.wal, range)) {
    const commands: Command[] = [];
    for (const entry of originalEntries(gaps, page).filter(isWrite))
      visitCommands(entry, sessionEntryIn(entry), (index, timestamp, { type, data }) =>
        commands.push({ partitionId, index, timestamp, type, data }),
      );
    const first = commands.find((command) => mayHaveRun(replicas, partition, command));
    if (first !== undefined) return first;
  }
  return undefined;
}

/** No command has run from the one at which the replica has failed, whose correction is an edit. */
function mayHaveRun(
  { settings, skips }: Replicas,
  partition: Partition,
  command: Command,
): boolean {
  const failed = skips.failedEntries.get(partition.id);
  const failedIndex = failed?.fromIndex ?? failed?.index ?? Infinity;
  if (command.index <= partition.applyState.machineIndex || command.index >= failedIndex)
    return false;
  const acceptedMs = Date.parse(settings.acceptOutcomesUntil ?? '') || -Infinity;
  return timestampWallMs(command.timestamp) > acceptedMs && runsCode(command);
}

/** Most steps of a service run none of its code. */
function runsCode(entry: ProposalInput): boolean {
  if (entry.type !== systemTypes.service) return true;
  return ['fire', 'fireExcept', 'switch'].includes(decode(serviceStepCodec, entry.data).kind);
}

function isSwitch({ type, data }: ProposalInput): boolean {
  return type === systemTypes.service && decode(serviceStepCodec, data).kind === 'switch';
}
