// What a repair needs of the running peers of a damaged node, and the checks of the entries that
// they send. How a peer is reached is up to the caller.

import { MalformedBytesError } from '../../base/bytes.ts';
import { KommanderError } from '../../base/errors.ts';
import { decodeRun, readRunHeader } from '../../ports/run.ts';
import type { NodeId } from '../../ports/transport.ts';
import type { PartitionId } from '../../ports/wal.ts';
import type { Entry, LogIndex } from '../../raft/types.ts';

/** Running nodes of the store's cluster. They are asked only if the store is damaged. */
export interface RepairPeers {
  readonly urls: readonly string[];
  /** @throws TRANSPORT_FAILED */
  describe(url: string): Promise<LogPeer>;
}

/** A running peer. It can provide the entries above `compactedIndex`, up to `lastApplied`. */
export interface LogPeer {
  readonly url: string;
  readonly nodeId: NodeId;
  readonly clusterId: string;
  readonly partitions: ReadonlyMap<
    PartitionId,
    { readonly compactedIndex: LogIndex; readonly lastApplied: LogIndex }
  >;
  /**
   * Encoded runs that begin at `from` and stop before `end` or earlier, and the cluster that the
   * peer belongs to now.
   */
  readLog(
    partitionId: PartitionId,
    range: { readonly from: LogIndex; readonly end: LogIndex },
  ): Promise<{ readonly clusterId: unknown; readonly bytes: Uint8Array }>;
}

/**
 * Fetches entries `range.from … range.last` of a partition in contiguous parts, and checks their
 * checksums.
 *
 * @throws TRANSPORT_FAILED the peer does not answer, belongs to another cluster, or sends damaged
 *   data
 */
export async function* fetchEntries(
  peer: LogPeer,
  partitionId: PartitionId,
  range: { readonly from: LogIndex; readonly last: LogIndex },
): AsyncGenerator<readonly Entry[]> {
  let from = range.from;
  while (from <= range.last) {
    const { clusterId, bytes } = await peer.readLog(partitionId, { from, end: range.last + 1 });
    if (clusterId !== peer.clusterId)
      throw peerFailure(peer.url, 'it belongs to another cluster now');
    const entries = entriesOf(peer.url, bytes);
    for (const entry of entries) {
      if (entry.index !== from || from > range.last)
        throw peerFailure(peer.url, `it sent entry ${entry.index} in place of ${from}`);
      from += 1;
    }
    if (entries.length === 0) throw peerFailure(peer.url, `it sent nothing of entry ${from}`);
    yield entries;
  }
}

function entriesOf(url: string, bytes: Uint8Array): Entry[] {
  try {
    const entries: Entry[] = [];
    for (let at = 0; at < bytes.byteLength;) {
      const { totalBytes } = readRunHeader(bytes.subarray(at));
      for (const entry of decodeRun(bytes.slice(at, at + totalBytes))) entries.push(entry);
      at += totalBytes;
    }
    return entries;
  } catch (error) {
    if (!(error instanceof MalformedBytesError)) throw error;
    throw peerFailure(url, `its entries arrived damaged: ${error.message}`);
  }
}

/** The error for a peer that is silent, or whose answer cannot be used. */
export function peerFailure(url: string, reason: string): KommanderError {
  return new KommanderError(`the peer ${url} does not answer as expected: ${reason}`, {
    code: 'TRANSPORT_FAILED',
    details: { url },
  });
}
