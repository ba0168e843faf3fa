// Further facts that a node tells `kommander explain` about itself. Unlike the earlier topics, this
// one can grow: add the next fact as its last field.

import { extensible, list, nothing, whole } from '../../../base/codec.ts';
import { partitionCountMax } from '../../../cluster/hash-ranges.ts';
import type { Topic } from '../../peers/index.ts';
import type { Api } from '../state/context.ts';
import type { NodeNotes } from './facts.ts';

/** A node of an earlier release refuses this call. */
export const notesTopic: Topic<void, NodeNotes, Api> = {
  name: 'diagnosis.notes',
  callLimit: 'diagnosis',
  request: nothing,
  response: extensible<NodeNotes>(
    { sharingIds: list(whole, partitionCountMax) },
    { sharingIds: [] },
  ),
  isReadOnly: true,
  answer: nodeNotes,
};

export function nodeNotes({ history, cluster }: Api): NodeNotes {
  return { sharingIds: [...history.sharingIds].filter((id) => cluster.map.entries.has(id)) };
}
