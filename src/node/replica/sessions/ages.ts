// Knows how old the entries of a session table are at least. A mark says that a log index was
// committed by some time on this node's monotonic clock, so no wall clock can make a receipt
// expire early. Marks outlast their process as ages: a node stores them, and a replica asks its
// peers for theirs. The time until an age is read is lost, which only makes receipts expire later.

import { type Codec, decode, encode, list, record, versioned, whole } from '../../../base/codec.ts';
import { partitionCountMax } from '../../../cluster/hash-ranges.ts';
import type { NodeId } from '../../../ports/transport.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import type { LogIndex } from '../../../raft/types.ts';
import { timestampsPerMs } from '../../../time/timestamp.ts';
import { callInBackground, nodesOf, type Topic } from '../../peers/index.ts';
import { decodeMetadata, limitsIn, metaKeys, nowMs } from '../../shared/index.ts';
import type { Replicas } from '../state/context.ts';
import type { Partition } from '../state/partition.ts';
import type { AgeMark } from '../state/sessions.ts';
import { storeMetaLazily } from '../storage/queue.ts';

/** Marks are `sessionMs` divided by this apart, or more. */
const marksPerSession = 12;
/** The oldest of so many is older than `sessionMs` and its grace period. */
const recentMarksMax = 17;
/** The marks before those are `keyMs` divided by this apart, so that the oldest has that age. */
const marksPerKey = 6;
const marksMax = recentMarksMax + marksPerKey + 1;
/** The most time that a crash loses, for every `partitionsPerWrite` partitions with marks. */
const storedMsMax = 60_000;
const partitionsPerWrite = 256;

interface Ages {
  readonly partitionId: PartitionId;
  readonly marks: readonly { readonly index: LogIndex; readonly ageMs: number }[];
}

export const agesCodec: Codec<readonly Ages[]> = versioned(
  1,
  list(
    record<Ages>({
      partitionId: whole,
      marks: list(record({ index: whole, ageMs: whole }), marksMax),
    }),
    partitionCountMax + 1,
  ),
);

export const agesTopic: Topic<readonly PartitionId[], readonly Ages[], Replicas> = {
  name: 'session-ages',
  callLimit: 'upkeep',
  isReadOnly: true,
  request: list(whole, partitionCountMax + 1),
  response: agesCodec,
  answer: (replicas, partitionIds) => partitionIds.map((id) => agesOf(replicas, id)),
};

/** The marks of a partition, oldest first, with a new one for `index` if that is due. */
export function currentMarks(replicas: Replicas, id: PartitionId, index: LogIndex): AgeMark[] {
  const marks = replicas.sessionWork.marks.get(id) ?? [];
  const isDue = nowMs(replicas) - (marks.at(-1)?.atMs ?? -Infinity) >= gapMs(replicas);
  return isDue ? addAges(replicas, { partitionId: id, marks: [{ index, ageMs: 0 }] }) : marks;
}

/** The target of a split shares its source's indexes only up to the split's `index`. */
export function inheritAges(
  replicas: Replicas,
  source: Partition,
  { targetId, index }: { readonly targetId: PartitionId; readonly index: LogIndex },
): void {
  addAges(replicas, { ...agesOf(replicas, source.id), partitionId: targetId }, index);
}

/** Asks the other members of these partitions, each once. Any one answer is enough. */
export function askForAges(replicas: Replicas, partitions: readonly Partition[]): void {
  const { peers, settings } = replicas;
  const idsByPeer = new Map<NodeId, PartitionId[]>();
  for (const { id, raft } of partitions) {
    for (const peer of nodesOf(peers, [...raft.progress.keys()])) {
      if (!idsByPeer.has(peer)) idsByPeer.set(peer, []);
      idsByPeer.get(peer)?.push(id);
    }
  }
  idsByPeer.delete(settings.nodeId);
  for (const [peer, request] of idsByPeer) {
    const call = { topic: agesTopic, request, limits: limitsIn(replicas) };
    void callInBackground(peers, peer, call).then((answer) => {
      for (const ages of answer ?? []) addAges(replicas, ages);
    });
  }
}

export function storeAgesIfDue(replicas: Replicas): void {
  const { marks, storedAtMs } = replicas.sessionWork;
  const periodMs = Math.min(gapMs(replicas) / 4, storedMsMax);
  if (nowMs(replicas) - storedAtMs < periodMs * Math.ceil(marks.size / partitionsPerWrite)) return;
  storeAges(replicas);
  for (const id of marks.keys())
    if (!replicas.sessionWork.expiringPartitions.has(id)) marks.delete(id);
}

/** The next write takes the ages along. */
export function storeAges(replicas: Replicas): void {
  const { sessionWork } = replicas;
  sessionWork.storedAtMs = nowMs(replicas);
  if (sessionWork.marks.size === 0) return;
  const ages = Array.from(sessionWork.marks.keys(), (id) => agesOf(replicas, id));
  storeMetaLazily(replicas, metaKeys.sessionAges, encode(agesCodec, ages));
}

/** Called once the partitions are open. @throws WAL_CORRUPT */
export function loadAges(replicas: Replicas, meta: ReadonlyMap<string, Uint8Array>): void {
  const bytes = meta.get(metaKeys.sessionAges);
  const stored = bytes && decodeMetadata('the ages of sessions', () => decode(agesCodec, bytes));
  // A log that has lost its end uses those indexes again.
  for (const ages of stored ?? [])
    addAges(replicas, ages, replicas.partitions.get(ages.partitionId)?.raft.log.lastIndex ?? 0);
  storeAges(replicas);
}

function agesOf(replicas: Replicas, partitionId: PartitionId): Ages {
  const marks = (replicas.sessionWork.marks.get(partitionId) ?? []).map(({ index, atMs }) => ({
    index,
    ageMs: Math.floor(nowMs(replicas) - atMs),
  }));
  return { partitionId, marks };
}

/** Every mark is true by itself, so those of different nodes can be mixed. */
function addAges(replicas: Replicas, ages: Ages, indexMax: LogIndex = Infinity): AgeMark[] {
  const now = replicas.time.hybridClock.now();
  const added = ages.marks.map(({ index, ageMs }) => ({
    index: Math.min(index, indexMax),
    stamp: Math.max(0, now - ageMs * timestampsPerMs),
    atMs: nowMs(replicas) - ageMs,
  }));
  const all = [...(replicas.sessionWork.marks.get(ages.partitionId) ?? []), ...added];
  const spaced = spacedBy(
    gapMs(replicas),
    all.sort((a, b) => a.atMs - b.atMs),
  );
  const earlier = spacedBy(replicas.settings.keyMs / marksPerKey, spaced.slice(0, -recentMarksMax));
  const marks = [...earlier, ...spaced.slice(-recentMarksMax)].slice(-marksMax);
  replicas.sessionWork.marks.set(ages.partitionId, marks);
  return marks;
}

/** Leaves out the marks that follow another too soon. @param all oldest first */
function spacedBy(gapMsMin: number, all: readonly AgeMark[]): AgeMark[] {
  const marks: AgeMark[] = [];
  let index = 0;
  for (const mark of all) {
    index = Math.max(index, mark.index);
    // Ages are rounded, so the gap between two marks may have lost a millisecond.
    if (mark.atMs - (marks.at(-1)?.atMs ?? -Infinity) >= gapMsMin - 1)
      marks.push({ ...mark, index });
  }
  return marks;
}

function gapMs({ settings }: Replicas): number {
  return settings.sessionMs / marksPerSession;
}
