// Turns measurements into the verdicts of `kommander doctor`. They come from this process or from a
// running node. The thresholds are those of `explain`.

import { isWindowsShell } from '../../base/shell-word.ts';
import { isNearlyFull, thresholds } from '../../base/thresholds.ts';
import { durationText, listed, sizeText, timeText } from '../../base/wording.ts';
import type { DiskSpace } from '../../index.ts';
import { connectionShares } from '../../server/serve/open-files.ts';
import { type Check, failed, ok, unchecked, warning } from './check.ts';

export function judgeSpace(space: DiskSpace, isFull: boolean): Check {
  const found = `${sizeText(space.freeBytes)} of ${sizeText(space.totalBytes)} are free`;
  const step =
    'Enlarge the disk or free some space on it, but delete nothing in the data directory.';
  if (isFull) return failed('disk', `${found}: too little for the log store`, step);
  return isNearlyFull(space) ? warning('disk', found, step) : ok('disk', found);
}

/** `syncMs` is the median fsync time, and `sample` describes the syncs that were measured. */
export function judgeSync(
  sample: string,
  { syncMs, electionMs }: Record<'syncMs' | 'electionMs', number>,
): Check {
  const found = `${syncMs < 10 ? `${syncMs.toFixed(2)} ms` : durationText(syncMs)} (median of ${sample})`;
  const step =
    'See what else uses the disk (`iostat -x 1`), or give the data a local disk of its own.';
  if (syncMs >= electionMs)
    return failed('sync', `${found}; the election timeout is ${durationText(electionMs)}`, step);
  return syncMs < thresholds.slowSyncMs ? ok('sync', found) : warning('sync', found, step);
}

/** `limit` is infinite if it is not known. */
export function judgeFiles(limit: number, who: 'this shell' | 'the node'): Check {
  if (!Number.isFinite(limit))
    return unchecked(
      'files',
      `the limit of ${who} is not known`,
      isWindowsShell() ? 'Windows has no such limit to raise.' : 'See `ulimit -Hn`.',
    );
  const found = `${who} may open ${limit} files`;
  const { http, node } = connectionShares(limit);
  if (http === connectionShares(Infinity).http) return ok('files', found);
  return warning(
    'files',
    `${found}: enough for ${http} connections of clients and ${node} of nodes`,
    'Raise the hard limit to 16384 or more: LimitNOFILE of systemd, --ulimit nofile of Docker.',
  );
}

export function judgeExpiry(
  what: string,
  { endsAtMs, wallMs, warningMs }: Record<'endsAtMs' | 'wallMs' | 'warningMs', number>,
): Check {
  const restMs = endsAtMs - wallMs;
  const step = 'Renew it. A running node reads the new files by itself.';
  if (restMs <= 0) return failed('certificate', `${what} expired at ${timeText(endsAtMs)}`, step);
  const found = `${what} expires in ${durationText(restMs)}, at ${timeText(endsAtMs)}`;
  return restMs > warningMs ? ok('certificate', found) : warning('certificate', found, step);
}

/** How far a peer's clock is ahead, and the error bound of that measurement. */
export interface PeerClock {
  readonly peer: string;
  readonly aheadMs: number;
  readonly errorMs: number;
}

export function judgeClocks(clocks: readonly PeerClock[]): Check {
  if (clocks.length === 0)
    return unchecked('clock', 'no other node told its time', 'See `timedatectl status` on Linux.');
  const skewedClocks = clocks.filter(
    ({ aheadMs, errorMs }) => Math.abs(aheadMs) > thresholds.clockOffMs + errorMs,
  );
  if (skewedClocks.length === 0) {
    const boundMs = Math.max(
      1,
      ...clocks.map(({ aheadMs, errorMs }) => Math.abs(aheadMs) + errorMs),
    );
    return ok(
      'clock',
      `within ${durationText(boundMs)} of ${listed(clocks.map(({ peer }) => peer))}`,
    );
  }
  const found = skewedClocks.map(
    ({ peer, aheadMs }) =>
      `${durationText(Math.abs(aheadMs))} ${aheadMs > 0 ? 'behind' : 'ahead of'} ${peer}`,
  );
  const localSuspects = clocks.length === 1 ? 'both nodes' : 'this node';
  const suspects =
    skewedClocks.length === clocks.length
      ? localSuspects
      : listed(skewedClocks.map(({ peer }) => peer));
  return warning(
    'clock',
    listed(found),
    `Synchronise the time of ${suspects}: \`timedatectl status\` on Linux.`,
  );
}

export type NodeRelease = readonly [nodeId: string, release: string];

export function judgeVersions(releases: readonly NodeRelease[]): Check {
  const groups = Map.groupBy(releases, ([, release]) => release);
  const found = [...groups]
    .map(([release, nodes]) => `${release} on ${listed(nodes.map(([nodeId]) => nodeId))}`)
    .join('; ');
  return groups.size === 1
    ? ok('versions', found)
    : warning('versions', found, 'Finish the upgrade: `kommander upgrade status`.');
}
