// Further facts that a node tells `kommander explain` about itself. Unlike the earlier topics, this
// one can grow: add the next fact as its last field.

import { extensible, list, nothing, record, text, whole } from '../../../base/codec.ts';
import { memberCountMax } from '../../../base/node-limits.ts';
import { waitAtMost } from '../../../base/wait-unless.ts';
import { partitionCountMax } from '../../../cluster/hash-ranges.ts';
import { type FrameLimit, inquiryTimeoutMs, type Topic } from '../../peers/index.ts';
import { reviewStranded, strandedRowsCodec, type UnsendableEntry } from '../../replica/index.ts';
import type { Api } from '../state/context.ts';
import type { NodeNotes, StrandedReport } from './facts.ts';
import { frameNotes, unsendableReportsMax } from './frame-rules.ts';
import { strandedReports, strandedReportsMax } from './stranded-rules.ts';

const frameLimit = record<FrameLimit>({ nodeId: text, frameBytesMax: whole });

export const notesTopic: Topic<void, NodeNotes, Api> = {
  name: 'diagnosis.notes',
  callLimit: 'diagnosis',
  request: nothing,
  response: extensible<NodeNotes>(
    {
      sharingIds: list(whole, partitionCountMax),
      stranded: list(
        record<StrandedReport>({
          partitionId: whole,
          machine: text,
          index: whole,
          tables: strandedRowsCodec,
        }),
        strandedReportsMax,
      ),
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
    },
    { sharingIds: [], stranded: [], neededFrameBytes: 0, smallFrames: [], unsendable: [] },
  ),
  isReadOnly: true,
  answer: freshNotes,
};

/**
 * The notes, once the stranded rows have been counted. A long count goes on in the background, so
 * that the answer is in time, and a later one has its result.
 */
export async function freshNotes(api: Api): Promise<NodeNotes> {
  await waitAtMost(api.settings.clock, inquiryTimeoutMs / 2, reviewStranded(api.replicas));
  return nodeNotes(api);
}

export function nodeNotes(api: Api): NodeNotes {
  return { sharingIds: [], stranded: strandedReports(api), ...frameNotes(api) };
}
