// The findings about nodes whose frames are too small: for what another node may write, or for an
// entry that is in a log already. Limits that differ but suffice are no finding, so a change in the
// right order raises no alert.

import { type Codec, list, record, text, whole } from '../../../base/codec.ts';
import { memberCountMax } from '../../../base/node-limits.ts';
import { few, listed } from '../../../base/wording.ts';
import { type FrameLimit, frameOverheadBytes } from '../../peers/index.ts';
import { type UnsendableEntry, unsendableEntries } from '../../replica/index.ts';
import type { Finding } from '../../shared/index.ts';
import type { Api } from '../state/context.ts';
import type { Facts, FrameReport } from './facts.ts';
import { partitionFields, partitionsText } from './partition-rules.ts';

/** The most unsendable entries that one node reports. */
const unsendableReportsMax = 256;

const frameLimit = record<FrameLimit>({ nodeId: text, frameBytesMax: whole });

export const frameReportCodec: Codec<FrameReport> = record<FrameReport>({
  neededFrameBytes: whole,
  smallFrames: list(frameLimit, memberCountMax),
  unsendable: list(
    record<UnsendableEntry>({
      partitionId: whole,
      index: whole,
      bytes: whole,
      follower: text,
      limit: frameLimit,
    }),
    unsendableReportsMax,
  ),
});

/** What this node knows about frames that are too small. */
export function frameReport({ settings, peers, replicas }: Api): FrameReport {
  const { entryBytesMax, appendBytesMax } = settings;
  const neededFrameBytes = Math.max(entryBytesMax, appendBytesMax) + frameOverheadBytes;
  const smallFrames = [...peers.table.values()].flatMap(({ nodeId, frameBytesMax = Infinity }) =>
    frameBytesMax < neededFrameBytes ? { nodeId, frameBytesMax } : [],
  );
  const unsendable = unsendableEntries(replicas).take(unsendableReportsMax).toArray();
  return { neededFrameBytes, smallFrames, unsendable };
}

/** One finding for each node that could not take a write which another node allows. */
export function smallFrameFindings({ frames }: Facts): Finding[] {
  const reports = [...(frames ?? [])].flatMap(([writer, { neededFrameBytes, smallFrames }]) =>
    smallFrames.map((limit) => ({ ...limit, writer, neededFrameBytes })),
  );
  return [...Map.groupBy(reports, ({ nodeId }) => nodeId)].map(([nodeId, alike]) => {
    const writers = listed(alike.map(({ writer }) => writer).sort());
    const neededBytes = Math.max(...alike.map(({ neededFrameBytes }) => neededFrameBytes));
    return {
      cause: 'frames-too-small',
      severity: 'warning',
      nodeId,
      summary: `the frameBytesMax of node ${nodeId} is too small for the largest writes that other nodes allow, so these may be refused`,
      evidence: [
        `it is ${alike[0]?.frameBytesMax}, and entryBytesMax and appendBytesMax on ${writers} need up to ${neededBytes}`,
      ],
      nextStep: `Restart ${nodeId} with a transport whose frameBytesMax is at least ${neededBytes}, or lower those options on ${writers}.`,
    };
  });
}

/** One finding for each node that waits for entries which its leaders cannot send. */
export function unsendableFindings({ frames }: Facts): Finding[] {
  const reports = [...(frames ?? [])].flatMap(([leader, { unsendable }]) =>
    unsendable.map((entry) => ({ ...entry, leader })),
  );
  return [...Map.groupBy(reports, ({ follower }) => follower)].map(([nodeId, entries]) => {
    const ids = [...new Set(entries.map(({ partitionId }) => partitionId))].sort((a, b) => a - b);
    const neededBytes = Math.max(...entries.map(({ bytes }) => bytes)) + frameOverheadBytes;
    return {
      cause: 'entry-unsendable',
      severity: 'warning',
      nodeId,
      ...partitionFields(ids),
      summary: `node ${nodeId} gets no further entries of ${partitionsText(ids)}, because the next one is larger than frameBytesMax allows`,
      evidence: few(
        entries.map(
          ({ leader, partitionId, index, bytes, limit }) =>
            `leader ${leader} cannot send entry ${index} of partition ${partitionId}: it has ${bytes} bytes, and the frameBytesMax of ${limit.nodeId} is ${limit.frameBytesMax}`,
        ),
      ),
      nextStep: `Give all nodes a transport whose frameBytesMax is at least ${neededBytes}, and restart them one by one. Lower it only when no log has such entries any more.`,
    };
  });
}
