// A follower does not answer a commit notice (an append without entries) for exactly the entries
// that it has acknowledged: the answer would only repeat that acknowledgement. To Raft that answer
// is lost. A leader that needs the answer asks again after its next heartbeat, and that append is
// answered, because its commit index is no news.

import type { StorageAppend } from '../../../raft/ready.ts';
import type { Partition } from '../state/partition.ts';

/** The storage request of a `Ready`, without a response that would tell the leader nothing. */
export function withoutRedundantAck(partition: Partition, request: StorageAppend): StorageAppend {
  const { responses, hardState, mustSync } = request;
  const previousAck = partition.lastAck;
  let repeatedAt: number | undefined;
  for (let at = 0; at < responses.length; at++) {
    const response = responses[at];
    if (response?.type !== 'appendEntriesResponse' || response.rejected) continue;
    partition.lastAck = response;
    if (response.term === previousAck?.term && response.index === previousAck.index)
      repeatedAt = at;
  }
  // Drop the response only for a pure commit notice: nothing needs a sync, and the hard state has a
  // new commit index, which is exactly the acknowledged index.
  if (repeatedAt === undefined || mustSync || hardState?.commitIndex !== previousAck?.index)
    return request;
  return { ...request, responses: responses.toSpliced(repeatedAt, 1) };
}
