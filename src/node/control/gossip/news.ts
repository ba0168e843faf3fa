// The news: the short form of the gossip, for a peer that has had the whole of it from this start
// of the sender. It has the sender's versions and what has just changed, so its size does not
// depend on the number of members. `sending.ts` sends it, and `receiving.ts` answers it.

import { flag, list, optional, record, text, whole } from '../../../base/codec.ts';
import { memberCountMax } from '../../../base/node-limits.ts';
import type { Timestamp } from '../../../ports/clock.ts';
import type { GenesisAcceptance, MemberAddress } from '../../../ports/transport.ts';
import type { PeerCall } from '../../peers/index.ts';
import type { Control } from '../state/context.ts';

/** What one start of a node has. A later start may have less, if the node has crashed. */
export interface Versions {
  readonly startId: string;
  readonly rosterVersion: number;
  readonly mapVersion: number;
}

export interface News extends Versions {
  /** The time of the sender's last synced write, for the few peers that store it. */
  readonly syncedAt: Timestamp | undefined;
  /** Unused, but it has its place on the wire. */
  readonly hasLedger: boolean;
  /** As in `Releases`. */
  readonly hasServices: boolean;
  /** Members that have new endpoints, and members that have new directories. */
  readonly moves: readonly MemberAddress[];
  readonly readmissions: readonly GenesisAcceptance[];
}

/** The changes that need not raise a version. */
export type Changes = Partial<Pick<News, 'syncedAt' | 'moves' | 'readmissions'>>;

const versionFields = { startId: text, rosterVersion: whole, mapVersion: whole };

/** The response is undefined if the peer needs the whole gossip first. */
export const newsCall: PeerCall<News, Versions | undefined>['topic'] = {
  name: 'news',
  request: record<News>({
    ...versionFields,
    syncedAt: optional(whole),
    hasLedger: flag,
    hasServices: flag,
    moves: list(
      record<MemberAddress>({ nodeId: text, endpoint: text, startedAt: whole }),
      memberCountMax,
    ),
    readmissions: list(
      record<GenesisAcceptance>({ nodeId: text, nonce: text, replicaId: whole }),
      memberCountMax,
    ),
  }),
  response: optional(record<Versions>(versionFields)),
  isReadOnly: true,
  isUrgent: true,
  callLimit: 'gossip',
};

export function versionsOf({ gossip, cluster: { roster, map } }: Control): Versions {
  return {
    startId: gossip.ownStart.startId,
    rosterVersion: roster.version,
    mapVersion: map.version,
  };
}

export function newsOf(
  control: Control,
  { syncedAt, moves = [], readmissions = [] }: Changes = {},
): News {
  const { hasServices } = control.peers.releases;
  return { ...versionsOf(control), syncedAt, hasLedger: false, hasServices, moves, readmissions };
}
