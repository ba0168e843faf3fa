// The route that serves a stretch of a partition's stored log, for a node that is being repaired:
// committed entries as encoded runs (contiguous entries of one term), each with its checksum. Only
// applied entries are served, because those are both stored here and committed.

import { invalidArgument, KommanderError } from '../../base/errors.ts';
import { type HttpAnswer, parseInteger, parseQuery, type RouteContext } from '../../net/index.ts';
import { encodeRuns } from '../../ports/run.ts';
import type { Served } from '../group.ts';
import { logBytesMax } from '../limits.ts';

export async function getLog(served: Served, context: RouteContext): Promise<HttpAnswer> {
  const query = parseQuery(context.query, ['from', 'end']);
  const partitionId = Number(context.captured);
  const range = { min: 1, max: Number.MAX_SAFE_INTEGER };
  const fromIndex = parseInteger('from', query.from, range);
  const endIndex = parseInteger('end', query.end, range);
  if (fromIndex === undefined || endIndex === undefined || endIndex <= fromIndex)
    throw invalidArgument(
      'from',
      '"from" and "end" are needed: the first index, and the one behind the last',
    );
  const status = served.node.status({ fromPartition: partitionId, limit: 1 });
  const partition = status.partitions.find((each) => each.partitionId === partitionId);
  if (partition === undefined) {
    throw new KommanderError(`there is no partition ${partitionId}`, {
      code: 'UNKNOWN_PARTITION',
      details: { partitionId },
    });
  }
  const { compactedIndex, lastApplied } = partition;
  if (fromIndex <= compactedIndex || fromIndex > lastApplied) {
    throw new KommanderError(
      `entry ${fromIndex} of partition ${partitionId} is not served: this node has ${compactedIndex + 1} … ${lastApplied}`,
      {
        code: 'INVALID_ARGUMENT',
        details: { argument: 'from', partitionId, compactedIndex, lastApplied },
      },
    );
  }
  const entries = await served.log.read({
    partitionId,
    fromIndex,
    endIndex: Math.min(endIndex, lastApplied + 1),
    bytesMax: logBytesMax,
  });
  return {
    status: 200,
    headers: {
      'kommander-cluster': status.clusterId,
      'kommander-partition': partitionId,
      'kommander-first-index': fromIndex,
      'kommander-last-index': entries.at(-1)?.index ?? fromIndex,
    },
    body: Buffer.concat(encodeRuns(entries)),
  };
}
